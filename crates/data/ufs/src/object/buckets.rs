//! Lists the buckets of an S3 endpoint.

use super::{ObjectStore, S3Options};
use crate::error::{UfsError, Verb};
use crate::key::Key;
use crate::property::Properties;
use crate::target::StoreTarget;
use crate::uri::StoreUri;
use futures::future::BoxFuture;
use http::Method;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use types::Secret;

/// Stands in for the bucket, which a store needs and the request does not name.
const PLACEHOLDER: &str = "all-buckets";
/// AWS requires paging from accounts that may have more than 10,000 buckets.
const PAGE_BUCKETS: &str = "1000";
const PAGES_MAX: usize = 1000;

/// `ListAllMyBucketsResult`.
#[derive(Deserialize, Default)]
#[serde(default, rename_all = "PascalCase")]
struct Page {
    buckets: Buckets,
    continuation_token: String,
}

#[derive(Deserialize, Default)]
struct Buckets {
    #[serde(default, rename = "Bucket")]
    items: Vec<Listed>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Listed {
    name: String,
}

impl ObjectStore {
    /// Returns the names of the buckets at the endpoint that these mount properties select. It has no deadline.
    pub fn list_s3_buckets<'a>(
        properties: &'a BTreeMap<String, String>,
        secrets: &'a BTreeMap<String, Secret>,
    ) -> BoxFuture<'a, Result<Vec<String>, UfsError>> {
        Box::pin(async move {
            let store = open_endpoint(properties, secrets)?;
            let root = Key::root();
            let first = store.bucket.bucket_call(Verb::List, Method::GET, &root).query("max-buckets", PAGE_BUCKETS);
            let mut call = first.clone();
            let mut names = Vec::new();
            for _ in 0..PAGES_MAX {
                let page: Page = call.document("ListAllMyBucketsResult").await?;
                names.extend(page.buckets.items.into_iter().map(|bucket| bucket.name));
                if page.continuation_token.is_empty() {
                    return Ok(names);
                }
                call = first.clone().query("continuation-token", &page.continuation_token);
            }
            Err(call.malformed("the listing does not end"))
        })
    }
}

/// Opens a store whose bucket-level requests go to the endpoint itself.
fn open_endpoint(
    properties: &BTreeMap<String, String>,
    secrets: &BTreeMap<String, Secret>,
) -> Result<ObjectStore, UfsError> {
    let uri = StoreUri::parse(&format!("s3://{PLACEHOLDER}"))?;
    let target = StoreTarget::resolve(&uri.to_string(), properties, secrets)?;
    let options = S3Options::from_properties(&Properties::check(&uri, &target.properties, secrets)?)?;
    let mut store = ObjectStore::s3(S3Options { is_path_style: true, ..options })?;
    let bucket = Arc::get_mut(&mut store.bucket).expect("a new store has no clones");
    bucket.url = bucket.url.trim_end_matches(&format!("/{PLACEHOLDER}")).to_owned();
    bucket.uri = "s3://".into();
    Ok(store)
}
