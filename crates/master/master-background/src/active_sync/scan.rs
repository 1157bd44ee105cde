//! One pass over a tree in the under store, page by page.

use master_fs::freshness::{Comparison, PAGE_KEYS, Reconciler, Scope};
use master_shared::error::Error;
use master_ufs::stores::store_error;
use types::GfsPath;

pub(super) struct Scan {
    reconciler: Reconciler,
    scope: Scope,
    /// The store key after which the next page starts. `None` after the last page.
    after: Option<String>,
}

impl Scan {
    pub async fn new(reconciler: Reconciler, root: &GfsPath) -> Result<Scan, Error> {
        let store = reconciler.store()?;
        let key =
            reconciler.key(root).ok_or_else(|| Error::Invalid(format!("{root} is not a valid name in its store")))?;
        // A link would be listed as an empty directory.
        if store.detect_capabilities().await.map_err(store_error)?.directories
            && !key.is_root()
            && store.stat_version(key.as_str()).await.map_err(store_error)?.is_some_and(|it| it.is_link())
        {
            return Err(Error::Refused(format!(
                "{root} is a symbolic link in its store; use the link's target instead"
            )));
        }
        let scope = Scope { path: root.clone(), key: key.to_dir().to_string(), is_recursive: true };
        Ok(Scan { reconciler, scope, after: Some(String::new()) })
    }

    pub async fn next(&mut self) -> Result<Option<Comparison>, Error> {
        let Some(after) = &self.after else { return Ok(None) };
        let page = Comparison::list(&self.reconciler, &self.scope, after, PAGE_KEYS).await?;
        self.after.clone_from(&page.next);
        Ok(Some(page))
    }
}
