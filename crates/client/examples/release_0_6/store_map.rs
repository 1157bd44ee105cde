//! The `store_map` module, which is exported but not documented.

use client::store_map::{Route, StoreMap, StoreMatch};
use client::{FileSystem, Result};
use std::collections::BTreeMap;
use std::fmt::Debug;

traits! {
    StoreMap: Default;
    StoreMatch: Copy, Eq, Debug;
}

extensible_structs! {
    Route: Clone, Eq, Debug {
        path: String, namespace: String, mount_id: u64, has_explicit_freshness: bool, store: StoreMatch,
    }
}

functions! {
    impl StoreMap {
        async fn load(self: &Self, fs: &FileSystem, aliases: &[String]) -> Result<Vec<String>>;
        fn namespaces(self: &Self) -> Vec<String>;
        fn resolve(self: &Self, uri: &str, endpoint: Option<&str>) -> Option<Route>;
        fn roots_in(self: &Self, uri: &str, endpoint: Option<&str>) -> BTreeMap<String, Route>;
        fn confirm(self: &Self, mount_id: u64, endpoint: Option<&str>);
    }
    impl Route {
        fn is_trusted(self: &Self) -> bool;
    }
    impl StoreMatch {
        fn name(self: Self) -> &'static str;
    }
}

const _: &[StoreMatch] = &[StoreMatch::Same, StoreMatch::Unknown, StoreMatch::Different];
