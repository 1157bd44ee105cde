//! The requests for accounts with a hierarchical namespace (Data Lake Storage Gen2), which have real directories.

use super::transport::DataLake;
use crate::error::{Failure, UfsError, Verb};
use crate::key::Key;
use crate::object::Bucket;
use crate::object::request::Call;
use http::header::IF_NONE_MATCH;
use http::{HeaderMap, HeaderName, Method};

/// Returns whether the account has a hierarchical namespace. Never guesses, because directory markers would damage one.
pub(in crate::object) async fn detect(bucket: &Bucket, verb: Verb) -> Result<bool, UfsError> {
    let root = Key::root();
    let call = bucket.bucket_call(verb, Method::GET, &root).query("restype", "account").query("comp", "properties");
    match call.send().await {
        Ok(response) => return Ok(response.headers().get("x-ms-is-hns-enabled").is_some_and(|flag| flag == "true")),
        Err(error) if error.kind().is_transient() => return Err(error),
        Err(_) => {}
    }
    // A credential that is limited to the container may not describe the account. An unusable one fails here.
    bucket.has_dir(verb, &root).await?;
    // Only a hierarchical namespace has ACLs.
    let probe = data_lake(bucket.bucket_call(verb, Method::HEAD, &root)).query("action", "getAccessControl");
    match probe.send().await {
        Ok(response) if response.headers().contains_key("x-ms-permissions") => Ok(true),
        Err(error) if is_flat(error.failure()) => Ok(false),
        Ok(_) | Err(_) => {
            let words = "the credential cannot tell whether the account has a hierarchical namespace; set \
                         fs.azure.account.hns.enabled to true or false";
            Err(call.error(Failure::BadSetting { words: words.to_owned() }))
        }
    }
}

fn is_flat(failure: &Failure) -> bool {
    const CODES: [&str; 2] = ["HierarchicalNamespaceNotEnabled", "EndpointUnsupportedAccountFeatures"];
    matches!(failure, Failure::BadRequest { words } if CODES.iter().any(|code| words.starts_with(code)))
}

/// Returns whether a response to HEAD describes a directory.
pub fn is_directory(headers: &HeaderMap) -> bool {
    headers.get("x-ms-resource-type").is_some_and(|kind| kind == "directory")
        || headers.get("x-ms-meta-hdi_isfolder").is_some_and(|flag| flag == "true")
}

/// Creates a directory and its parents. Succeeds if another writer has just created it.
pub(in crate::object) async fn create_directory(bucket: &Bucket, dir: &Key) -> Result<(), UfsError> {
    let name = dir.to_file();
    let call = data_lake(bucket.call(Verb::MakeDir, Method::PUT, &name)).query("resource", "directory");
    let call = call.header(IF_NONE_MATCH, "*");
    match call.send().await {
        Err(error) if error.is_changed() => match bucket.head(Verb::MakeDir, &name).await? {
            Some(head) if is_directory(&head.headers) => Ok(()),
            Some(_) => Err(call.error(Failure::NotDirectory)),
            None => Err(error),
        },
        outcome => outcome.map(drop),
    }
}

/// Turns a PUT into a rename. `source` is the encoded path within the container, with a leading slash.
pub(in crate::object) fn rename<'a>(put: Call<'a>, source: &str) -> Call<'a> {
    let source = format!("/{}{source}", put.bucket.name);
    data_lake(put).query("mode", "legacy").header(HeaderName::from_static("x-ms-rename-source"), source)
}

fn data_lake(mut call: Call<'_>) -> Call<'_> {
    call.extensions.insert(DataLake);
    call
}
