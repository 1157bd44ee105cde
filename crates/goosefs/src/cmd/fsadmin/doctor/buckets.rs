//! Buckets that S3 clients created as directories of the root store. The client may have meant a bucket of an object
//! store that is not mounted. The cluster works, so they do not affect the exit code.

use super::Finding;
use crate::settings::proxy::BUCKET_CREATION;
use client::files::{FileError, List};
use client::{FileSystem, Freshness};
use types::{ErrorKind, GfsPath};

/// Bounds the cost of the check for a large root directory.
const PAGES_MAX: usize = 10;

pub async fn check(fs: &FileSystem) -> anyhow::Result<Finding> {
    let mut names = match created_buckets(fs).await {
        Err(error) if matches!(error.kind(), ErrorKind::Denied | ErrorKind::Unimplemented) => {
            let summary = "skipped, because the root directory cannot be listed";
            return Ok(Finding::new(summary, String::new(), serde_json::Value::Null));
        }
        names => names?,
    };
    if !names.is_empty() && is_intended(fs).await? {
        names.clear();
    }
    let mut text = String::new();
    if !names.is_empty() {
        text = format!(
            "Warning: S3 clients created these buckets as directories of the root store:\n    {}\n\
             Their objects do not reach a store's bucket of the same name. To use that bucket, rename the directory, \
             mount the bucket with goosefs ns create, and copy the files. Set {BUCKET_CREATION} to refuse to prevent \
             this, or to allow if it is intended.\n",
            names.join("\n    ")
        );
    }
    let healthy_summary = "no S3 client created an unexpected bucket in the root store";
    Ok(Finding { healthy_summary, is_healthy: true, text, document: names.into() })
}

/// Returns whether a gateway allows such buckets by now. Only superusers see the gateways' settings.
async fn is_intended(fs: &FileSystem) -> client::Result<bool> {
    let servers = match fs.list_servers(true).await {
        Err(error) if error.kind() == ErrorKind::Unimplemented => return Ok(false),
        response => response?.servers,
    };
    let mut values = servers.iter().filter_map(|server| server.settings.get(BUCKET_CREATION));
    Ok(values.any(|value| value.eq_ignore_ascii_case("allow")))
}

async fn created_buckets(fs: &FileSystem) -> Result<Vec<String>, FileError> {
    let mut names = Vec::new();
    let mut options = List { freshness: Some(Freshness::KNOWN), ..List::default() };
    for _ in 0..PAGES_MAX {
        let page = fs.files().list(&GfsPath::root(), &options).await?;
        for entry in &page.entries {
            let name = entry.status.path.file_name();
            if entry.status.xattr.get(s3::CREATED_BUCKET_XATTR).is_some_and(|created| *created == name.as_bytes()) {
                names.push(name.to_owned());
            }
        }
        options.after = page.next;
        if options.after.is_none() {
            break;
        }
    }
    Ok(names)
}
