//! Operations that the checks share.

use super::expect::{ensure, equal, present};
use super::{Outcome, Violation, key};
use crate::error::UfsError;
use crate::store::{ObjectInfo, Page, UnderStore, WriteOptions};
use bytes::Bytes;
use std::ops::Deref;

/// A listing with more pages than this is considered endless.
const PAGES_MAX: usize = 1000;

/// The store under test.
#[derive(Clone, Copy)]
pub(super) struct Subject<'a>(pub &'a dyn UnderStore);

impl Deref for Subject<'_> {
    type Target = dyn UnderStore;
    fn deref(&self) -> &Self::Target {
        self.0
    }
}

impl Subject<'_> {
    pub async fn put(&self, name: &str, content: impl Into<Bytes>) -> Result<ObjectInfo, UfsError> {
        self.put_with(name, content.into(), WriteOptions::default()).await
    }

    pub async fn put_with(&self, name: &str, content: Bytes, options: WriteOptions) -> Result<ObjectInfo, UfsError> {
        let mut writer = self.write(&key(name), options).await?;
        writer.write(content).await?;
        writer.finish().await
    }

    pub async fn existing(&self, name: &str) -> Outcome<ObjectInfo> {
        present(&format!("{name:?}"), self.stat(&key(name)).await?)
    }

    /// Reads the whole current version of a file.
    pub async fn get(&self, name: &str) -> Outcome<Bytes> {
        let info = self.existing(name).await?;
        Ok(self.read(&key(name), 0..info.length, info.fingerprint.as_ref()).await?.collect().await?)
    }

    pub async fn expect_content(&self, name: &str, expected: impl Into<Bytes>) -> Outcome {
        let expected = expected.into();
        let actual = self.get(name).await?;
        equal(&format!("the length of {name:?}"), actual.len(), expected.len())?;
        ensure(actual == expected, &format!("the content of {name:?} differs from what was written"))
    }

    pub async fn expect_absent(&self, name: &str) -> Outcome {
        equal(&format!("the status of {name:?}"), self.stat(&key(name)).await?, None)
    }

    /// Returns all pages of a listing.
    pub async fn pages(&self, dir: &str, limit: usize, recursive: bool) -> Outcome<Vec<Page>> {
        let (dir, mut pages, mut after) = (key(dir), Vec::new(), None);
        while pages.len() < PAGES_MAX {
            let page = match recursive {
                false => self.list(&dir, after.as_ref(), limit).await?,
                true => self.list_recursive(&dir, after.as_ref(), limit).await?,
            };
            ensure(page.entries.len() <= limit, "a page has more entries than its limit")?;
            after = page.next.clone();
            pages.push(page);
            if after.is_none() {
                return Ok(pages);
            }
        }
        Err(Violation::Deviates(format!("the listing of {dir:?} does not end")))
    }

    pub async fn names(&self, dir: &str, limit: usize, recursive: bool) -> Outcome<Vec<String>> {
        let pages = self.pages(dir, limit, recursive).await?;
        Ok(pages.into_iter().flat_map(|page| page.entries).map(|info| info.key.to_string()).collect())
    }

    pub async fn expect_listing(&self, dir: &str, limit: usize, expected: &[&str]) -> Outcome {
        equal(&format!("the listing of {dir:?} in pages of {limit}"), self.names(dir, limit, false).await?, expected)
    }

    pub async fn expect_tree(&self, dir: &str, limit: usize, expected: &[&str]) -> Outcome {
        let description = format!("the recursive listing of {dir:?} in pages of {limit}");
        equal(&description, self.names(dir, limit, true).await?, expected)
    }
}
