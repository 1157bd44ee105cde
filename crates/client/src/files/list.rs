//! Paged listings and content summaries. Neither is a snapshot: entries that change meanwhile may be missed.

use super::{Entry, FileError, Files, Result};
use crate::Freshness;
use bytes::Bytes;
use proto::admin::list_entries_request::Order;
use proto::admin::{ListEntriesRequest, ListEntriesResponse, SummarizeRequest};
use std::sync::Arc;
use types::GfsPath;

/// Options for [`Files::list`] and [`Files::list_keys`].
#[derive(Clone, Default, Debug)]
pub struct List {
    /// List only the names or keys that start with this text.
    pub prefix: String,
    /// Start after this name or key, which need not exist.
    pub after: Option<String>,
    /// Maximum number of entries. 0 and values above 1,000 mean 1,000.
    pub limit: usize,
    /// Report block locations and `cached_percent` of persisted files. Such files can be read without this information.
    pub locations: bool,
    /// `None` uses the configured freshness. With `after`, [`Files::list`] accepts the store listing that its previous
    /// page came from, for five minutes. [`Files::list_keys`] is current unless the namespace's freshness is `never`.
    pub freshness: Option<Freshness>,
}

/// One page of a listing.
#[derive(Clone, Default, Debug)]
pub struct Page {
    /// May be short, or even empty, before the end of the listing.
    pub entries: Vec<Entry>,
    /// [`List::after`] for the next page, or `None` at the end.
    pub next: Option<String>,
}

/// A [`Page`] whose entries a later listing can reuse.
#[derive(Clone, Debug)]
pub struct SharedPage {
    /// See [`Page::entries`].
    pub entries: Arc<[Arc<Entry>]>,
    /// See [`Page::next`].
    pub next: Option<String>,
    digest: Option<Bytes>,
}

impl SharedPage {
    /// Returns whether the master can recognize this page, so that keeping it may save a later listing work.
    pub fn is_reusable(&self) -> bool {
        self.digest.is_some()
    }
}

/// The size of a tree.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub struct Summary {
    /// Number of files and symbolic links.
    pub files: u64,
    /// Number of directories, including the top one.
    pub directories: u64,
    /// Total length of the files.
    pub bytes: u64,
}

impl Files {
    /// Lists one page of a directory in byte order of names. Errors: `NotDirectory` for a file.
    pub async fn list(&self, directory: &GfsPath, options: &List) -> Result<Page> {
        self.page(directory, self.list_request(directory, options, Order::Names)).await
    }

    /// Like [`Files::list`], but shares the entries of `known` if they are still those of the page. The master then
    /// does not send them.
    #[doc(hidden)]
    pub async fn list_again(
        &self,
        directory: &GfsPath,
        options: &List,
        known: Option<&SharedPage>,
    ) -> Result<SharedPage> {
        let mut request = self.list_request(directory, options, Order::Names);
        request.known_digest = Some(known.and_then(|known| known.digest.clone()).unwrap_or_default());
        let ListEntriesResponse { entries, next, digest, .. } = self.call_list(directory, request).await?;
        let entries = match known.filter(|known| digest.is_some() && known.digest == digest) {
            Some(known) => Arc::clone(&known.entries),
            None => entries.into_iter().map(|entry| Entry::from_wire(entry).map(Arc::new)).collect::<Result<_>>()?,
        };
        Ok(SharedPage { entries, next, digest })
    }

    /// Lists one page in S3's key order. Keys are paths relative to `root`, and a directory's key ends in `/`.
    ///
    /// A `recursive` listing has files and empty directories. Any other stops at the first `/` after the prefix. In
    /// both, an empty directory whose key is the prefix lists itself. Incomplete files, symbolic links and empty
    /// [implicit](Entry::implicit) directories are skipped.
    ///
    /// Errors: `Denied` if the listing has to enter a directory that the caller may not read.
    pub async fn list_keys(&self, root: &GfsPath, options: &List, recursive: bool) -> Result<Page> {
        self.page(root, self.list_request(root, options, key_order(recursive))).await
    }

    /// Like [`Files::list_keys`], but omits no key of a bucket. Directories with a marker are listed even if they have
    /// entries, and so are the empty objects that other tools use as markers. Any other key that cannot be a path fails
    /// the page that reaches it, with an error that names the key. Older masters answer as for [`Files::list_keys`].
    pub async fn list_objects(&self, root: &GfsPath, options: &List, recursive: bool) -> Result<Page> {
        let request = self.list_request(root, options, key_order(recursive));
        self.page(root, ListEntriesRequest { exact: true, ..request }).await
    }

    /// Like a recursive [`Files::list_objects`], but omits the entries of subdirectories that the caller may not read.
    /// Masters up to release 0.4.0 fail at such a directory.
    pub async fn list_readable_objects(&self, root: &GfsPath, options: &List) -> Result<Page> {
        let request = self.list_request(root, options, Order::KeysRecursive);
        self.page(root, ListEntriesRequest { exact: true, skip_unreadable: true, ..request }).await
    }

    /// Counts everything at and below `path`, loading it from the under store where needed.
    ///
    /// Errors: `Denied` if the caller may not read one of the directories. Cost: one call per 10,000 entries.
    pub async fn summary(&self, path: &GfsPath) -> Result<Summary> {
        let (mut total, mut next) = (Summary::default(), Some(String::new()));
        while let Some(after) = next {
            let request = SummarizeRequest { path: path.to_string(), freshness: self.freshness(None), after };
            let step = self.fs.shared.master.call("summarize", path.as_str(), request).await?;
            FileError::check("summarize", path.as_str(), step.failure)?;
            total.files += step.files;
            total.directories += step.directories;
            total.bytes = total.bytes.saturating_add(step.bytes);
            next = step.next;
        }
        Ok(total)
    }

    fn list_request(&self, path: &GfsPath, options: &List, order: Order) -> ListEntriesRequest {
        ListEntriesRequest {
            path: path.to_string(),
            freshness: self.freshness(options.freshness),
            order: order.into(),
            prefix: options.prefix.clone(),
            after: options.after.clone().unwrap_or_default(),
            limit: u32::try_from(options.limit).unwrap_or(u32::MAX),
            locations: options.locations,
            ..ListEntriesRequest::default()
        }
    }

    async fn page(&self, path: &GfsPath, request: ListEntriesRequest) -> Result<Page> {
        let page = self.call_list(path, request).await?;
        Ok(Page { entries: page.entries.into_iter().map(Entry::from_wire).collect::<Result<_>>()?, next: page.next })
    }

    async fn call_list(&self, path: &GfsPath, request: ListEntriesRequest) -> Result<ListEntriesResponse> {
        let mut response = self.fs.shared.master.call("list", path.as_str(), request).await?;
        FileError::check("list", path.as_str(), response.failure.take())?;
        Ok(response)
    }
}

fn key_order(recursive: bool) -> Order {
    if recursive { Order::KeysRecursive } else { Order::Keys }
}
