//! The folders of a GCS bucket with a hierarchical namespace. They outlive their objects, and only the JSON API can
//! delete them.

use crate::error::{UfsError, Verb};
use crate::key::Key;
use crate::layered::RequestCost;
use crate::object::directories::REMOVED_DIRECTORIES_MAX;
use crate::object::request::Call;
use crate::object::{Bucket, ObjectStore};
use http::Method;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

const PAGE_FOLDERS: usize = 1_000;

#[derive(Deserialize, Default)]
#[serde(default, rename_all = "camelCase")]
struct FolderPage {
    items: Vec<Folder>,
    next_page_token: String,
}

#[derive(Deserialize)]
struct Folder {
    name: String,
}

/// Returns the folders at and below `top` by depth, or none if the tree has an object.
pub(in crate::object) async fn empty_tree(store: &ObjectStore, top: &Key) -> Result<Vec<Vec<Key>>, UfsError> {
    let ObjectStore { bucket, policy } = store;
    if !top.is_dir() || top.is_root() || !bucket.may_list_folders.load(Ordering::Relaxed) {
        return Ok(Vec::new());
    }
    let first = folder_call(bucket, Verb::List, Method::GET, top).query("prefix", &format!("{}{top}", bucket.prefix));
    let mut call = first.clone();
    let mut levels: BTreeMap<usize, Vec<Key>> = BTreeMap::new();
    for _ in 0..REMOVED_DIRECTORIES_MAX / PAGE_FOLDERS {
        let response = match policy.run(Verb::List, top, RequestCost::Metadata, || call.send()).await {
            Err(error) if !error.kind().is_transient() => {
                tracing::debug!(%error, "the bucket has no folders, or the credential may not list them");
                bucket.may_list_folders.store(false, Ordering::Relaxed);
                return Ok(Vec::new());
            }
            response => response?,
        };
        let page: FolderPage =
            serde_json::from_slice(response.body()).map_err(|error| call.malformed(&error.to_string()))?;
        for folder in &page.items {
            if let Some(key) = folder.name.strip_prefix(&bucket.prefix).filter(|key| key.starts_with(top.as_str())) {
                levels.entry(key.matches('/').count()).or_default().push(Key::unchecked(key));
            }
        }
        if page.next_page_token.is_empty() {
            break;
        }
        call = first.clone().query("pageToken", &page.next_page_token);
    }
    let has_object = policy.run(Verb::List, top, RequestCost::Metadata, || bucket.has_dir(Verb::List, top)).await?;
    Ok(if has_object { Vec::new() } else { levels.into_values().collect() })
}

/// Deletes a folder. GCS refuses unless it is empty.
pub(in crate::object) async fn delete(store: &ObjectStore, folder: &Key) -> Result<(), UfsError> {
    let mut call = folder_call(&store.bucket, Verb::Delete, Method::DELETE, folder);
    call.path += &format!("/{}", store.bucket.encoded_path(folder).replace('/', "%2F"));
    match store.policy.run(Verb::Delete, folder, RequestCost::Metadata, || call.send()).await {
        Err(error) if !error.is_not_found() => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

fn folder_call<'a>(bucket: &'a Bucket, verb: Verb, method: Method, key: &'a Key) -> Call<'a> {
    let mut call = bucket.bucket_call(verb, method, key);
    call.base = bucket.url.rsplit_once('/').expect("the URL ends in the bucket's name").0;
    call.path = format!("storage/v1/b/{}/folders", bucket.name);
    call
}
