//! Looks up one entry by path or by inode.

use super::{Files, Result};
use crate::status::from_wire_with_acl;
use crate::{BlockStatus, FileStatus, Freshness};
use proto::admin::{self as wire, LookupInodeRequest, LookupRequest};
use std::collections::BTreeMap;
use std::time::Duration;
use types::{Acl, FileId, GfsPath, InodeId, Right, UnixMs};

/// The metadata of a file, directory or symbolic link.
#[derive(Clone, PartialEq, Debug)]
#[non_exhaustive]
pub struct Entry {
    /// The attributes that every client sees. `status.file` identifies the generation of the content.
    pub status: FileStatus,
    /// An id that stays the same across renames and overwrites.
    pub inode: InodeId,
    /// The directory that holds the entry. Masters up to release 0.3.0 do not report it.
    pub parent: Option<InodeId>,
    /// Time of the last change of content or attributes.
    pub changed: UnixMs,
    /// The access time. Only [`Files::change`] sets it; reads do not.
    pub accessed: UnixMs,
    /// The ETag given at commit. Without one, use `status.fingerprint`.
    pub etag: Option<String>,
    /// Content headers and `x-amz-meta-*`, by lower-case name. `None` until they are loaded; see [`Lookup::headers`].
    pub headers: Option<BTreeMap<String, String>>,
    /// Whether this directory was created only as the parent of a generation.
    pub implicit: bool,
    /// The first generation of the chain of appends that led to this one; `status.file` if it is no append. Of two
    /// generations of an inode with equal `origin`, the shorter is a prefix of the longer.
    pub origin: FileId,
    /// Like `origin`, for the chain of [patches](Files::begin_patch). Between two generations of an inode with equal
    /// `patch_origin` and length, the file was only changed in place.
    pub patch_origin: FileId,
    /// How long after the request the entry may be used without another lookup, at most a minute. The master would not
    /// recheck the under store in that time. Zero except for lookups and listings in a read-only namespace.
    pub stable_for: Duration,
    /// The modification time in the under store, which [`Files::change`] does not affect. It may be two seconds late
    /// for an object that GooseFS wrote. `None` for an unpersisted file, for a directory that has lost entries or was
    /// modified through GooseFS, and from masters before 0.4.0.
    pub stored: Option<UnixMs>,
    /// Whether `stored` is the time at which GooseFS wrote the object, instead of one that the store reported.
    pub is_stored_estimated: bool,
    /// When the content got its path: by a write, or by a rename of the entry or of a directory above it. This is the
    /// time of an S3 object. Masters up to release 0.7.0 report the modification time.
    pub key_time: UnixMs,
    /// Whether this is a directory of a bucket that still has the time of its load. See [`Files::dated_directory`].
    pub is_undated: bool,
    /// Whether this is a directory whose listing is older than its freshness allows, so that its times may be too. Only
    /// lookups and listings set it.
    pub is_listing_due: bool,
    /// Whether this is a table's log directory or an entry of it, which each lookup checks in the under store. Do not
    /// cache such an entry. Only lookups and listings set it.
    pub is_in_table_log: bool,
    /// The access ACL and the default ACL. With an access ACL, the group bits of `status.mode` are its mask.
    pub acl: Acl,
    /// The headers `x-amz-storage-class` and `x-amz-restore`, as the under store last reported them. Empty for the
    /// standard class. Only [`Files::list_objects`] sets them, and [`Files::object`] with [`Lookup::headers`].
    pub storage: BTreeMap<String, String>,
}

/// Options for [`Files::entry_with`].
#[derive(Clone, Copy, Default, Debug)]
pub struct Lookup {
    /// `None` uses the configured freshness.
    pub freshness: Option<Freshness>,
    /// Load [`Entry::headers`]. Costs one request to the under store per generation, or per call if the freshness
    /// always checks the store.
    pub headers: bool,
    /// Fail with `Denied` unless the caller has these permissions on the entry.
    pub access: Option<Right>,
}

/// The way in which [`Files::dated_directory`] finds a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Dating {
    /// From one page of the objects below the directory. Loads no names.
    Objects,
    /// From the directory's listing, which then also serves the caller's next listing. Renews one that is due.
    Listing,
}

impl Files {
    /// Returns the entry at `path` with the configured freshness. Does not follow symbolic links.
    pub async fn entry(&self, path: &GfsPath) -> Result<Entry> {
        self.entry_with(path, Lookup::default()).await
    }

    /// Like [`Files::entry`], with options.
    pub async fn entry_with(&self, path: &GfsPath, options: Lookup) -> Result<Entry> {
        self.request_entry("look up", path.as_str(), self.lookup_request(path, options)).await
    }

    /// Returns the entry of a directory, with times from the objects below it. A bucket lists directories without times.
    ///
    /// Cost: no request to the under store, unless the directory [is undated](Entry::is_undated) or its listing is due.
    /// It stays undated while the store fails.
    pub async fn dated_directory(&self, path: &GfsPath, dating: Dating) -> Result<Entry> {
        let dating = match dating {
            Dating::Objects => wire::lookup_request::Dating::Objects,
            Dating::Listing => wire::lookup_request::Dating::Listing,
        };
        let request = LookupRequest { dating: dating.into(), ..self.lookup_request(path, Lookup::default()) };
        self.request_entry("look up", path.as_str(), request).await
    }

    /// Returns `entry`, or its [dated](Files::dated_directory) form if it is undated and can still be looked up.
    pub async fn with_date(&self, entry: Entry, dating: Dating) -> Entry {
        if !entry.is_undated {
            return entry;
        }
        let dated = Box::pin(self.dated_directory(&entry.status.path, dating)).await;
        dated.ok().filter(|dated| dated.inode == entry.inode).unwrap_or(entry)
    }

    /// Returns a handle whose lookups announce that the caller reads the file next. A small, uncached object is then
    /// fetched together with its metadata, which saves a round trip to the under store.
    pub fn for_reading(&self) -> Files {
        Files { will_read: true, ..self.clone() }
    }

    pub(super) fn lookup_request(&self, path: &GfsPath, options: Lookup) -> LookupRequest {
        LookupRequest {
            path: path.to_string(),
            freshness: self.freshness(options.freshness),
            headers: options.headers,
            access: options.access.map_or(0, |right| right.bits().into()),
            view: wire::lookup_request::View::Entry.into(),
            kms_key_id: String::new(),
            will_read: self.will_read,
            opening: None,
            dating: wire::lookup_request::Dating::None.into(),
            wants_grant: self.will_read || options.access == Some(Right::READ),
        }
    }

    /// Returns an inode's entry under its current path, without checking the under store.
    ///
    /// Errors: `Denied` unless the caller can reach the entry, and either owns it or may list its directory.
    pub async fn entry_by_inode(&self, inode: InodeId) -> Result<Entry> {
        self.request_entry("look up", &inode.to_string(), LookupInodeRequest { inode: inode.0 }).await
    }
}

impl Entry {
    pub(crate) fn from_wire(entry: wire::Entry) -> Result<Entry> {
        let info = entry.info.unwrap_or_default();
        let accessed = UnixMs(info.last_access_time_ms());
        let (mut status, acl) = from_wire_with_acl(info)?;
        if status.blocks.is_empty() && status.completed && !status.folder && status.block_bytes > 0 {
            status.blocks = blocks_without_locations(&status);
        }
        Ok(Entry {
            origin: FileId::from_wire(entry.origin).unwrap_or(status.file),
            patch_origin: FileId::from_wire(entry.patch_origin).unwrap_or(status.file),
            key_time: entry.key_time_unix_ms.map_or(status.modified, UnixMs),
            status,
            inode: InodeId(entry.inode),
            parent: entry.parent.map(InodeId),
            changed: UnixMs(entry.changed_unix_ms),
            accessed,
            etag: entry.etag,
            headers: entry.headers.map(|headers| headers.values.into_iter().collect()),
            implicit: entry.implicit,
            stable_for: Duration::from_millis(entry.stable_for_ms.into()),
            stored: entry.stored_unix_ms.map(UnixMs),
            is_stored_estimated: entry.is_stored_estimated,
            is_undated: entry.is_undated,
            is_listing_due: entry.is_listing_due,
            is_in_table_log: entry.is_in_table_log,
            acl,
            storage: entry.storage.into_iter().collect(),
        })
    }
}

pub(super) fn blocks_without_locations(file: &FileStatus) -> Vec<BlockStatus> {
    let block = |index: u64| {
        let offset = index * file.block_bytes;
        let length = file.block_bytes.min(file.length - offset);
        Some(BlockStatus { block: file.file.container().block(index)?, offset, length, locations: Vec::new() })
    };
    (0..file.length.div_ceil(file.block_bytes)).map_while(block).collect()
}
