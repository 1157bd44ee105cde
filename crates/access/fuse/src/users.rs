//! Translates between GooseFS's user and group names and this host's numeric ids.
//!
//! An id without a name is stored as a decimal number. An owner without an id gets a placeholder id.

mod acl;

use crate::recovery::record::Identity;
use nix::unistd::{Group, User, getegid, geteuid};
use parking_lot::{Mutex, RwLock};
use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

pub(crate) const NOBODY: u32 = 65_534;
const CACHED_MAX: usize = 4096;
const CACHED_FOR: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(crate) struct Users {
    /// The daemon's uid, which stands for its GooseFS user even if their names differ.
    pub own_uid: u32,
    pub own_gid: u32,
    pub own: RwLock<Identity>,
    uids: Cache<String, u32>,
    gids: Cache<String, u32>,
    user_names: Cache<u32, String>,
    group_names: Cache<u32, String>,
    placeholders: acl::Placeholders,
    /// Whether the mount's user namespace has the placeholder ids. If not, an owner without an id appears as `nobody`.
    has_all_ids: bool,
}

impl Users {
    pub fn new(own: Identity) -> Users {
        let ids = std::fs::read_to_string("/proc/self/uid_map").unwrap_or_default();
        let has_all_ids = ids.split_whitespace().eq(["0", "0", "4294967295"]);
        Users {
            has_all_ids,
            own_uid: geteuid().as_raw(),
            own_gid: getegid().as_raw(),
            own: own.into(),
            ..Users::default()
        }
    }

    pub fn uid(&self, name: &str) -> u32 {
        if name == self.own.read().user {
            return self.own_uid;
        }
        let known = self.uids.get(name, || Some(User::from_name(name).ok()??.uid.as_raw()));
        known.unwrap_or_else(|| name.parse().unwrap_or(NOBODY))
    }

    pub fn gid(&self, name: &str) -> u32 {
        let known = self.gids.get(name, || Some(Group::from_name(name).ok()??.gid.as_raw()));
        known.unwrap_or_else(|| name.parse().unwrap_or(NOBODY))
    }

    pub fn user_name(&self, uid: u32) -> String {
        if uid == self.own_uid {
            return self.own.read().user.clone();
        }
        self.user_names.get(&uid, || Some(User::from_uid(uid.into()).ok()??.name)).unwrap_or_else(|| uid.to_string())
    }

    pub fn group_name(&self, gid: u32) -> String {
        self.group_names.get(&gid, || Some(Group::from_gid(gid.into()).ok()??.name)).unwrap_or_else(|| gid.to_string())
    }
}

/// Recent results from the system's user database, which may be remote.
#[derive(Default)]
struct Cache<K, V>(Mutex<HashMap<K, (Option<V>, Instant)>>);

impl<K: Hash + Eq, V: Clone> Cache<K, V> {
    fn get<Q>(&self, key: &Q, look_up: impl FnOnce() -> Option<V>) -> Option<V>
    where
        K: Borrow<Q>,
        Q: Hash + Eq + ToOwned<Owned = K> + ?Sized,
    {
        if let Some((value, _)) = self.0.lock().get(key).filter(|(_, since)| since.elapsed() < CACHED_FOR) {
            return value.clone();
        }
        let value = tokio::task::block_in_place(look_up);
        let mut cached = self.0.lock();
        if cached.len() >= CACHED_MAX {
            cached.clear();
        }
        cached.insert(key.to_owned(), (value.clone(), Instant::now()));
        value
    }
}
