//! Optional inode fields. They are stored as a list of tagged values, so a new field needs no new record version.

use crate::native::{Draft, Placement};
use crate::record::Inode;
use crate::retention::{Retention, ancestor_acls, set_ancestor_acls};
use crate::rights::TableId;
use crate::session::SessionId;
use crate::store_time::StoreTime;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::LazyLock;
use types::{Acl, AgeMs, ContainerId, InodeId, LogIndex, UnixMs};

/// Content headers and user metadata, by lower-case name.
pub type Headers = BTreeMap<String, String>;

/// Fields that few inodes have. All are unset below feature level [`crate::LEVEL_NATIVE`].
///
/// A generation is one version of a file's content. It is a draft until its writer commits it, and may be retired after
/// another generation replaces it.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Extension {
    /// The time of an attribute change that followed the last modification.
    pub changed: Option<UnixMs>,
    /// An explicitly set access time. Reads do not update it.
    pub accessed: Option<UnixMs>,
    /// The target of a symbolic link, which is otherwise an empty, cache-only file.
    pub symlink: Option<String>,
    /// The ETag supplied by the writer of this generation.
    pub etag: Option<String>,
    /// The headers of this generation. `None` until a writer sets them or they are loaded from the under store.
    pub headers: Option<Headers>,
    /// The directory was created implicitly, as a missing parent of a generation that was being committed.
    pub implicit: bool,
    /// The inode is a [`crate::SystemDirectory`] or the parent of those directories. Listings skip it.
    pub hidden: bool,
    /// The file is a generation that has not been committed.
    pub draft: Option<Box<Draft>>,
    /// The file is a replaced generation, kept for its readers.
    pub retired: Option<Retired>,
    /// Set together with `retired` while sessions are open, from [`crate::LEVEL_SESSIONS`] on.
    pub retention: Option<Retention>,
    /// The journal entry in which the directory last dropped a name that the store may still have. An under-store
    /// listing that began before that entry cannot mark the directory as fully loaded. This field and the following
    /// ones are set from [`crate::LEVEL_FRESHNESS`] on.
    pub dropped_name: Option<LogIndex>,
    /// A client removed the directory's last entry. Active sync keeps the directory, although in a bucket a directory
    /// without a marker disappears with its last object.
    pub emptied: bool,
    /// The owner, group and mode were loaded from the under store, and a sync copies later changes from there.
    pub follows_store: bool,
    /// The generation is an append, and this is the first generation of its chain. This field and the next are set
    /// from [`crate::LEVEL_SESSIONS`] on.
    pub origin: Option<ContainerId>,
    /// An append has retired this generation of that file.
    pub extended_in: Option<InodeId>,
    /// The time in a bucket. A file that was only loaded needs none, because that is its modification time. This field
    /// and the next are set from [`crate::LEVEL_STORE_TIMES`] on.
    pub store_time: Option<StoreTime>,
    /// The modification time differs from the creation time only because it has followed the store.
    pub follows_time: bool,
    /// Empty below [`crate::LEVEL_TEAMS`].
    pub acl: Acl,
    /// The table of remembered rights that the inode took over from an earlier inode of its name.
    pub rights_table: Option<TableId>,
    /// The generation has changed its predecessor in place and kept its length, and this is the first generation of
    /// that chain. Any other edit starts a chain of its own. Set from [`crate::LEVEL_OPEN_FILES`] on.
    pub patch_origin: Option<ContainerId>,
    /// The directory counts as persisted because an upload or a rename was about to create it, but nothing in it has
    /// been seen in the store. Set from [`crate::LEVEL_PRESUMED_DIRECTORIES`] on.
    pub presumed: bool,
    /// The session that has committed this generation as its placeholder. Set from [`crate::LEVEL_CLAIMS`] on.
    pub claimant: Option<SessionId>,
    /// On the root of a local store: identifies the directory that a leader has last used. Set from
    /// [`crate::LEVEL_STORE_IDENTITY`] on.
    pub store_directory: Option<u64>,
    /// The time of the last rename, or at which another object was found under the file's name. It is kept apart from
    /// `changed`, whose distance from the modification time shows that a user has set that time. Set from
    /// [`crate::LEVEL_RENAME_TIMES`] on.
    pub renamed: Option<UnixMs>,
    /// When a file's content got its name, if the other times may no longer show that. Set from
    /// [`crate::LEVEL_KEY_TIMES`] on.
    pub key_time: Option<UnixMs>,
}

/// The former location of a replaced generation, and the cluster age at which it was replaced.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Retired {
    pub placement: Placement,
    pub since: AgeMs,
}

/// One stored field. The tag is the variant's position: add new variants at the end.
#[derive(Serialize, Deserialize)]
pub(crate) enum Field {
    Changed(UnixMs),
    Accessed(UnixMs),
    Symlink(String),
    Etag(String),
    Headers(Headers),
    Implicit,
    Hidden,
    Draft(Box<Draft>),
    Retired(Retired),
    DroppedName(LogIndex),
    Emptied,
    FollowsStore,
    Retention(Retention),
    Origin(ContainerId),
    ExtendedIn(InodeId),
    StoreTime(StoreTime),
    FollowsTime,
    Acl(Acl),
    /// Follows `Retention`.
    AncestorAcls(Vec<Acl>),
    RightsTable(TableId),
    PatchOrigin(ContainerId),
    Presumed,
    Claimant(SessionId),
    StoreDirectory(u64),
    Renamed(UnixMs),
    KeyTime(UnixMs),
}

impl Extension {
    /// Returns the location that a draft is meant for, or that a retired generation had.
    pub fn placement(&self) -> Option<&Placement> {
        self.draft.as_ref().map(|draft| &draft.placement).or(self.retired.as_ref().map(|retired| &retired.placement))
    }

    /// Returns whether a user loses nothing but rights if the inode is dropped and loaded again.
    pub(crate) fn is_reloadable(&self) -> bool {
        let without_changes = Extension { changed: None, renamed: None, key_time: None, ..self.clone() };
        let without_times = Extension { store_time: None, follows_time: false, ..without_changes };
        let without_rights = Extension { acl: Acl::EMPTY, rights_table: None, follows_store: false, ..without_times };
        Extension { headers: None, dropped_name: None, patch_origin: None, claimant: None, ..without_rights } == *UNSET
    }

    pub(crate) fn into_fields(self) -> Vec<Field> {
        let acls_above = self.retention.as_ref().and_then(|retention| ancestor_acls(&retention.ancestors));
        let fields = [
            self.changed.map(Field::Changed),
            self.accessed.map(Field::Accessed),
            self.symlink.map(Field::Symlink),
            self.etag.map(Field::Etag),
            self.headers.map(Field::Headers),
            self.implicit.then_some(Field::Implicit),
            self.hidden.then_some(Field::Hidden),
            self.draft.map(Field::Draft),
            self.retired.map(Field::Retired),
            self.dropped_name.map(Field::DroppedName),
            self.emptied.then_some(Field::Emptied),
            self.follows_store.then_some(Field::FollowsStore),
            self.retention.map(Field::Retention),
            self.origin.map(Field::Origin),
            self.extended_in.map(Field::ExtendedIn),
            self.store_time.map(Field::StoreTime),
            self.follows_time.then_some(Field::FollowsTime),
            (!self.acl.is_empty()).then_some(Field::Acl(self.acl)),
            acls_above.map(Field::AncestorAcls),
            self.rights_table.map(Field::RightsTable),
            self.patch_origin.map(Field::PatchOrigin),
            self.presumed.then_some(Field::Presumed),
            self.claimant.map(Field::Claimant),
            self.store_directory.map(Field::StoreDirectory),
            self.renamed.map(Field::Renamed),
            self.key_time.map(Field::KeyTime),
        ];
        fields.into_iter().flatten().collect()
    }

    pub(crate) fn set(&mut self, field: Field) {
        match field {
            Field::Changed(time) => self.changed = Some(time),
            Field::Accessed(time) => self.accessed = Some(time),
            Field::Symlink(target) => self.symlink = Some(target),
            Field::Etag(etag) => self.etag = Some(etag),
            Field::Headers(headers) => self.headers = Some(headers),
            Field::Implicit => self.implicit = true,
            Field::Hidden => self.hidden = true,
            Field::Draft(draft) => self.draft = Some(draft),
            Field::Retired(retired) => self.retired = Some(retired),
            Field::DroppedName(log_index) => self.dropped_name = Some(log_index),
            Field::Emptied => self.emptied = true,
            Field::FollowsStore => self.follows_store = true,
            Field::Retention(retention) => self.retention = Some(retention),
            Field::Origin(container) => self.origin = Some(container),
            Field::ExtendedIn(inode) => self.extended_in = Some(inode),
            Field::StoreTime(time) => self.store_time = Some(time),
            Field::FollowsTime => self.follows_time = true,
            Field::RightsTable(table) => self.rights_table = Some(table),
            Field::PatchOrigin(container) => self.patch_origin = Some(container),
            Field::Presumed => self.presumed = true,
            Field::Claimant(session) => self.claimant = Some(session),
            Field::StoreDirectory(identity) => self.store_directory = Some(identity),
            Field::Renamed(time) => self.renamed = Some(time),
            Field::KeyTime(time) => self.key_time = Some(time),
            Field::Acl(acl) => self.acl = acl,
            Field::AncestorAcls(acls) => {
                if let Some(retention) = &mut self.retention {
                    set_ancestor_acls(&mut retention.ancestors, acls);
                }
            }
        }
    }
}

static UNSET: LazyLock<Extension> = LazyLock::new(Extension::default);

impl Inode {
    pub fn extension(&self) -> &Extension {
        self.extension.as_deref().unwrap_or(&UNSET)
    }

    /// Returns the first generation of the chain of appends that led to this one. Of two generations with the same
    /// origin, the shorter is a prefix of the longer.
    pub fn origin(&self) -> ContainerId {
        self.extension().origin.unwrap_or(self.container)
    }

    /// Returns whether this draft is an append, a patch or another edit, and not a new content for its name.
    pub fn is_edit(&self) -> bool {
        self.extension().origin.is_some() || self.extension().patch_origin.is_some()
    }

    /// Returns the time of the last change to the content, the attributes or the name, as `st_ctime` shows it.
    pub fn change_time(&self) -> UnixMs {
        let changed = self.extension().changed.unwrap_or(self.modified);
        self.extension().renamed.map_or(changed, |renamed| renamed.max(changed))
    }

    /// Changes the optional fields. An inode that is left with none keeps its older record version.
    pub fn extend(&mut self, change: impl FnOnce(&mut Extension)) {
        change(self.extension.get_or_insert_default());
        self.extension.take_if(|extension| **extension == *UNSET);
    }

    /// Sets the modification time, which is then also the time of the last change.
    pub(crate) fn touch(&mut self, modified: UnixMs) {
        self.modified = modified;
        if self.extension.is_some() {
            self.extend(|extension| {
                extension.changed = None;
                extension.key_time = None;
                extension.follows_time = false;
            });
        }
    }
}
