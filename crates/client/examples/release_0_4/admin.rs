//! Users, grants, limits, store capabilities and upgrades.

use client::{FileSystem, RateStatus, RememberedRights, Result, StoreQuirks, Team, UserHolding, UserInfo};
use prost::Message;
use proto::admin::{GetUpgradeResponse, LimitChange, LimitRow, LimitScopeKind};
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::Hash;
use std::time::Duration;
use types::{GfsPath, Quirk, Quirks};

extensible_structs! {
    UserInfo: Clone, Eq, Debug {
        is_disabled: bool, is_superuser: bool, groups: Vec<String>, holdings: Vec<UserHolding>, omitted_holdings: u64,
    }
    UserHolding: Clone, Eq, Debug { kind: String, name: String, detail: String }
    Team: Clone, Debug, Default { owner: String, group: String, reader_users: Vec<String>, reader_groups: Vec<String> }
    RememberedRights: Clone, Debug { entries: u64, limit: u64, owner_only: Vec<String> }
    RateStatus: Clone, PartialEq, Debug {
        path: Option<String>, kind: String, limit_per_second: u64, current_per_second: f64, total: u64,
        throttled: Duration,
    }
    StoreQuirks: Clone, Debug { path: String, ufs_uri: String, quirks: Quirks }
}

structs! {
    LimitChange: Message, Clone, Default, Debug, Eq, Hash { limit: String, value: Option<u64> }
    LimitRow: Message, Clone, Default, Debug, Eq, Hash {
        scope: i32, name: String, limit: String, value: Option<u64>, used: Option<u64>,
    }
    GetUpgradeResponse: Message, Copy, Default, Debug, Eq, Hash {
        feature_level: u32, supported_feature_level: u32, is_held: bool,
    }
}

enums! {
    LimitScopeKind: Copy, Ord, Hash, Debug { Unspecified = 0, Cluster = 1, DefaultUser = 2, User = 3, Namespace = 4 }
}

traits! {
    Quirk: Copy, Eq, Debug;
    Quirks: Copy, Eq, Debug, Default;
}

functions! {
    impl FileSystem {
        async fn add_to_group(self: &Self, group: &str, users: &[String]) -> Result<()>;
        async fn remove_from_group(self: &Self, group: &str, users: &[String]) -> Result<()>;
        async fn remove_group(self: &Self, group: &str) -> Result<()>;
        async fn group_members(self: &Self) -> Result<BTreeMap<String, Vec<String>>>;
        async fn disable_user(self: &Self, user: &str) -> Result<()>;
        async fn enable_user(self: &Self, user: &str) -> Result<()>;
        async fn user_info(self: &Self, user: &str) -> Result<UserInfo>;

        async fn grant(self: &Self, path: &GfsPath, team: Team) -> Result<Vec<String>>;
        async fn remembered_rights(self: &Self) -> Result<RememberedRights>;

        async fn set_limits(self: &Self, scope: LimitScopeKind, name: &str, changes: Vec<LimitChange>) -> Result<()>;
        async fn limits(self: &Self) -> Result<Vec<LimitRow>>;
        async fn rates(self: &Self) -> Result<Vec<RateStatus>>;

        async fn store_quirks(self: &Self) -> Result<Vec<StoreQuirks>>;
        async fn upgrade_status(self: &Self) -> Result<GetUpgradeResponse>;
        async fn finalize_upgrade(self: &Self) -> Result<u32>;
    }
    impl Team {
        fn new(owner: &str, group: &str) -> Team;
    }
    impl Quirk {
        fn name(self: Self) -> &'static str;
        fn weaker_guarantee(self: Self) -> Option<&'static str>;
    }
    impl Quirks {
        const fn from_bits(bits: u32) -> Quirks;
        const fn bits(quirks: Quirks) -> u32;
        const fn with(quirks: Quirks, quirk: Quirk) -> Quirks;
        const fn union(quirks: Quirks, other: Quirks) -> Quirks;
        const fn contains(quirks: Quirks, quirk: Quirk) -> bool;
        fn iter(self: Self) -> impl Iterator<Item = Quirk>;
    }
}

const _: Quirks = Quirks::NONE;
const _: &[Quirk] = Quirk::ALL;
const _: &[Quirk] = &[
    Quirk::UnquotedEtags,
    Quirk::NoPutIfAbsent,
    Quirk::NoPutIfMatch,
    Quirk::NoCompleteIfAbsent,
    Quirk::NoCompleteIfMatch,
    Quirk::NoCopyIfAbsent,
    Quirk::NoCopyIfMatch,
    Quirk::NoDeleteIfMatch,
    Quirk::NoPartCopy,
    Quirk::EqualParts,
    Quirk::UnorderedListings,
    Quirk::RealDirectories,
    Quirk::NoBackslashes,
    Quirk::NoMultipartSourceIfMatch,
    Quirk::NoTrailingDots,
];
