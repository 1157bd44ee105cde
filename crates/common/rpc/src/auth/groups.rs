//! Maps users to the union of their `getgrouplist` result and their journaled groups, and knows the disabled users.
//! Caches the groups of at most [`MAX_CACHED_USERS`] users, each for [`GROUPS_TTL`].
//!
//! Lookups run off the async threads, because they may query a remote directory server.

use crate::status::status;
use arc_swap::ArcSwap;
use parking_lot::Mutex;
use std::ffi::{CStr, CString};
use std::ptr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tonic::Status;
use types::{Clock, ErrorKind, Monotonic, RecentMap, UserTable};

/// How long a lookup result is cached.
pub const GROUPS_TTL: Duration = Duration::from_secs(60);
/// Maximum number of cached users: about as many as are active within one [`GROUPS_TTL`].
pub const MAX_CACHED_USERS: usize = 10_000;
/// Maximum number of concurrent lookups.
const MAX_LOOKUPS: usize = 8;
/// Maximum number of groups per user, which is also the Linux limit.
const MAX_GROUPS: usize = 65_536;
/// Maximum size of an entry in the user or group database.
const MAX_ENTRY_BYTES: usize = 1 << 20;

type Source = dyn Fn(&str) -> Vec<String> + Send + Sync;
/// A user's groups, with the primary group first.
pub type GroupList = Arc<[String]>;

/// The group cache. A server has one, shared by its threads.
pub struct Groups {
    /// `None` if users have only journaled groups.
    source: Option<Arc<Source>>,
    clock: Arc<dyn Clock>,
    ttl: Duration,
    cache: Mutex<RecentMap<String, Entry>>,
    lookups: Semaphore,
    /// Replaced only while `cache` is locked, so that no entry of an older table remains.
    table: ArcSwap<UserTable>,
    table_changed: Notify,
}

#[derive(Clone)]
struct Entry {
    groups: GroupList,
    expires_at: Monotonic,
}

impl Groups {
    /// Creates a cache over the operating system's user database.
    pub fn system(clock: Arc<dyn Clock>) -> Arc<Groups> {
        Groups::new(clock, GROUPS_TTL, system_groups)
    }

    /// Creates a cache over `source`, which may block. Intended for tests and fixed tables.
    pub fn new(
        clock: Arc<dyn Clock>,
        ttl: Duration,
        source: impl Fn(&str) -> Vec<String> + Send + Sync + 'static,
    ) -> Arc<Groups> {
        Arc::new(Groups {
            source: Some(Arc::new(source)),
            table: ArcSwap::default(),
            table_changed: Notify::new(),
            clock,
            ttl,
            cache: Mutex::new(RecentMap::new(MAX_CACHED_USERS / 2)),
            lookups: Semaphore::new(MAX_LOOKUPS),
        })
    }

    /// Creates a cache in which users have only journaled groups. Its lookups never block.
    pub fn none(clock: Arc<dyn Clock>) -> Arc<Groups> {
        Arc::new(Groups {
            source: None,
            table: ArcSwap::default(),
            table_changed: Notify::new(),
            clock,
            ttl: GROUPS_TTL,
            cache: Mutex::new(RecentMap::new(MAX_CACHED_USERS / 2)),
            lookups: Semaphore::new(MAX_LOOKUPS),
        })
    }

    /// Returns the journaled groups and disabled users.
    pub fn table(&self) -> Arc<UserTable> {
        self.table.load_full()
    }

    pub fn table_version(&self) -> u64 {
        self.table.load().version
    }

    /// Puts a table in force for the next request of every connection.
    pub fn set_table(&self, table: &Arc<UserTable>) {
        if table.version != self.table_version() {
            let mut cache = self.cache.lock();
            self.table.store(table.clone());
            *cache = RecentMap::new(MAX_CACHED_USERS / 2);
            self.table_changed.notify_waiters();
        }
    }

    /// Waits until the journaled groups of `user` differ from those in `known`. Cancel-safe.
    pub async fn changed(&self, user: &str, known: &UserTable) {
        loop {
            let notified = self.table_changed.notified();
            if self.table().groups_of(user) != known.groups_of(user) {
                return;
            }
            notified.await;
        }
    }

    pub(crate) fn has_disabled_users(&self) -> bool {
        !self.table.load().disabled.is_empty()
    }

    /// Fails for a disabled user. The error is a denial, so that a worker that persists the user's file repeats its
    /// read from a peer as a superuser.
    pub(crate) fn check_enabled(&self, user: &str) -> Result<(), Status> {
        self.table.load().check_enabled(user).map_err(|why| status(ErrorKind::Denied, why))
    }

    /// Returns the user's groups if they are cached and have not expired. Does not query the database.
    pub fn cached(&self, user: &str) -> Option<GroupList> {
        let now = self.clock.monotonic();
        let entry = self.cache.lock().get(user)?;
        (now < entry.expires_at).then_some(entry.groups)
    }

    /// Returns the groups of `user`, or an empty list for an unknown user. Cancel-safe. Requires a Tokio runtime.
    pub async fn lookup(&self, user: &str) -> GroupList {
        let Some(source) = &self.source else { return Arc::from(self.table().groups_of(user)) };
        if let Some(groups) = self.cached(user) {
            return groups;
        }
        let _permit = self.lookups.acquire().await.expect("the semaphore is never closed");
        // Another task may have completed the lookup while this one waited for a permit.
        if let Some(groups) = self.cached(user) {
            return groups;
        }
        let (source, name) = (source.clone(), user.to_owned());
        let system = match tokio::task::spawn_blocking(move || source(&name)).await {
            Ok(groups) => groups,
            Err(error) => {
                tracing::error!(%error, user, "the group lookup panicked; assuming no groups");
                Vec::new()
            }
        };
        let mut cache = self.cache.lock();
        let groups: GroupList = self.table().unite(user, system).into();
        let entry = Entry { groups: groups.clone(), expires_at: self.clock.monotonic() + self.ttl };
        cache.insert(user.to_owned(), entry);
        groups
    }
}

/// Queries the system's databases. An error is logged and treated as no groups, which can only reduce permissions.
fn system_groups(user: &str) -> Vec<String> {
    let Ok(name) = CString::new(user) else { return Vec::new() };
    let Some(primary) = primary_group(&name) else { return Vec::new() };
    group_ids(&name, primary).into_iter().filter_map(group_name).collect()
}

fn primary_group(user: &CStr) -> Option<libc::gid_t> {
    // SAFETY: passwd is plain data of integers and pointers; all zero is a valid value.
    let mut entry: libc::passwd = unsafe { std::mem::zeroed() };
    let mut found: *mut libc::passwd = ptr::null_mut();
    with_buffer("user", |buffer| {
        // SAFETY: `user` ends in NUL; `entry`, `found` and the buffer, whose real length is passed, outlive the call.
        unsafe { libc::getpwnam_r(user.as_ptr(), &raw mut entry, buffer.as_mut_ptr(), buffer.len(), &raw mut found) }
    })?;
    (!found.is_null()).then_some(entry.pw_gid)
}

fn group_ids(user: &CStr, primary: libc::gid_t) -> Vec<libc::gid_t> {
    let mut ids: Vec<libc::gid_t> = vec![0; 64];
    loop {
        let mut count = libc::c_int::try_from(ids.len()).expect("bounded by MAX_GROUPS");
        // SAFETY: `user` ends in NUL; `ids` has space for `count` ids, and both outlive the call.
        let result = unsafe { libc::getgrouplist(user.as_ptr(), primary, ids.as_mut_ptr(), &raw mut count) };
        let count = usize::try_from(count).unwrap_or(0);
        if result >= 0 {
            ids.truncate(count);
            return ids;
        }
        if ids.len() >= MAX_GROUPS {
            return ids;
        }
        ids.resize(count.max(ids.len() * 2).min(MAX_GROUPS), 0);
    }
}

/// Returns the group's name, or `None` if it has none.
fn group_name(id: libc::gid_t) -> Option<String> {
    // SAFETY: group is plain data of integers and pointers; all zero is a valid value.
    let mut entry: libc::group = unsafe { std::mem::zeroed() };
    let mut found: *mut libc::group = ptr::null_mut();
    let buffer = with_buffer("group", |buffer| {
        // SAFETY: `entry`, `found` and the buffer, whose real length is passed, outlive the call.
        unsafe { libc::getgrgid_r(id, &raw mut entry, buffer.as_mut_ptr(), buffer.len(), &raw mut found) }
    })?;
    if found.is_null() {
        return None;
    }
    // SAFETY: the call succeeded, so the name is a NUL-terminated string inside `buffer`, which is still alive.
    let name = unsafe { CStr::from_ptr(entry.gr_name) };
    let text = name.to_str().ok().map(str::to_owned);
    drop(buffer);
    text
}

/// Repeats `call` with growing buffers until the entry fits. Returns the buffer into which the entry points, or `None`
/// on error.
fn with_buffer(database: &str, mut call: impl FnMut(&mut [libc::c_char]) -> libc::c_int) -> Option<Vec<libc::c_char>> {
    let mut buffer = vec![0; 1024];
    loop {
        match call(&mut buffer) {
            0 => return Some(buffer),
            libc::ERANGE if buffer.len() < MAX_ENTRY_BYTES => buffer.resize(buffer.len() * 4, 0),
            libc::EINTR => {}
            // Some databases report a missing entry with these codes, instead of success with a null result.
            libc::ENOENT | libc::ESRCH => return None,
            code => {
                let error = std::io::Error::from_raw_os_error(code);
                tracing::warn!(%error, "cannot query the system's {database} database; assuming no groups");
                return None;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::SystemClock;
    use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
    use types::UnixMs;

    #[derive(Default)]
    struct ManualClock(AtomicU64);
    impl Clock for ManualClock {
        fn unix(&self) -> UnixMs {
            UnixMs(0)
        }
        fn monotonic(&self) -> Monotonic {
            Monotonic(Duration::from_secs(self.0.load(Ordering::Relaxed)))
        }
    }

    #[tokio::test]
    async fn system_lookup_finds_root_but_not_unknown_users() {
        let groups = Groups::system(Arc::new(SystemClock));
        assert_eq!(groups.lookup("root").await.first().map(String::as_str), Some("root"));
        assert!(groups.lookup("no such user, surely").await.is_empty());
        assert!(groups.lookup("nul\0inside").await.is_empty());
        assert!(Groups::none(Arc::new(SystemClock)).lookup("root").await.is_empty(), "Groups::none returns no groups");
        assert!(groups.cached("root").is_some());
    }

    #[tokio::test]
    async fn lookups_are_cached_until_they_expire() {
        let (clock, lookups) = (Arc::new(ManualClock::default()), Arc::new(AtomicUsize::new(0)));
        let count = lookups.clone();
        let groups = Groups::new(clock.clone(), Duration::from_secs(60), move |user| {
            count.fetch_add(1, Ordering::Relaxed);
            vec![format!("{user}s")]
        });
        for _ in 0..3 {
            assert_eq!(*groups.lookup("ann").await, ["anns".to_owned()]);
        }
        assert_eq!(lookups.load(Ordering::Relaxed), 1);
        clock.0.store(60, Ordering::Relaxed);
        assert!(groups.cached("ann").is_none());
        groups.lookup("ann").await;
        assert_eq!(lookups.load(Ordering::Relaxed), 2);
    }

    #[tokio::test]
    async fn cache_is_bounded_and_keeps_active_users() {
        let groups = Groups::new(Arc::new(ManualClock::default()), GROUPS_TTL, |_| Vec::new());
        groups.lookup("often").await;
        for number in 0..MAX_CACHED_USERS * 2 {
            let entry = Entry { groups: Arc::from([]), expires_at: Monotonic(GROUPS_TTL) };
            groups.cache.lock().insert(format!("user-{number}"), entry);
            assert!(groups.cached("often").is_some(), "a frequently used entry stays cached");
        }
        let kept = (0..MAX_CACHED_USERS * 2).filter(|n| groups.cache.lock().peek(&format!("user-{n}")).is_some());
        assert!(kept.count() < MAX_CACHED_USERS);
    }
}
