//! Nothing is added to a released feature level, because masters of that release would not understand it.
//!
//! `golden/levels.txt` gives the level of every stored variant and field, state key and level constant. Each line has a
//! level, a type and some of its members. The file is edited by hand, and the tests compare it with the code.

use super::samples::samples;
use crate::*;
use serde::de::DeserializeOwned;
use std::collections::{BTreeMap, BTreeSet};

/// The number of members at each released level, starting with level 1. A release appends its level, and the numbers
/// never change.
const RELEASED_MEMBER_COUNTS: &[usize] =
    &[315, 1, 125, 1, 1, 15, 1, 6, 93, 80, 136, 20, 24, 84, 28, 2, 11, 136, 9, 6, 6, 0, 42, 9, 9, 6];

#[test]
fn released_levels_gain_nothing() {
    let pinned = pinned_levels();
    for (level, released) in (FIRST_FEATURE_LEVEL..).zip(RELEASED_MEMBER_COUNTS) {
        let count = pinned.values().filter(|pinned| **pinned == level).count();
        assert_eq!(count, *released, "feature level {level} is released; use a new level");
    }
    assert_eq!(pinned.values().min(), Some(&FIRST_FEATURE_LEVEL));
    assert_eq!(pinned.values().max(), Some(&MAX_FEATURE_LEVEL));
}

#[test]
fn a_release_adds_at_most_one_level() {
    let unreleased: Vec<u32> = (FIRST_FEATURE_LEVEL..=MAX_FEATURE_LEVEL).skip(RELEASED_MEMBER_COUNTS.len()).collect();
    assert!(unreleased.len() <= 1, "the levels {unreleased:?} are not released; use only the first of them");
}

#[test]
fn everything_that_is_stored_has_a_level() {
    let mut stored = members::<Entry>();
    stored.extend(Family::ALL.into_iter().flat_map(family_members));
    stored.extend(state_key_levels().into_keys());
    stored.extend(level_constants().into_keys());
    let pinned: BTreeSet<String> = pinned_levels().into_keys().collect();
    let added = &stored - &pinned;
    assert!(added.is_empty(), "list {added:?} in golden/levels.txt, at a level that is not released");
    let removed = &pinned - &stored;
    assert!(removed.is_empty(), "{removed:?} no longer exist, but stored data may hold them");
}

#[test]
fn an_operation_declares_the_level_of_its_newest_member() {
    let pinned = pinned_levels();
    for sample in samples::<Op>() {
        let newest = sample.members.iter().filter_map(|member| pinned.get(member)).max();
        assert_eq!(Some(&sample.value.level()), newest, "{:?}", sample.value);
    }
}

#[test]
fn state_keys_and_apply_rules_keep_their_levels() {
    let pinned = pinned_levels();
    for (member, level) in state_key_levels().into_iter().chain(level_constants()) {
        assert_eq!(Some(&level), pinned.get(&member), "{member}");
    }
}

/// Returns the levels in the golden file, by `Type::member`.
fn pinned_levels() -> BTreeMap<String, u32> {
    let mut levels = BTreeMap::new();
    for line in include_str!("../../golden/levels.txt").lines() {
        let words: Vec<&str> = line.split(' ').collect();
        let [level, owner, members @ ..] = words.as_slice() else { panic!("{line:?} is malformed") };
        let level = level.parse().expect("a line starts with a level");
        for member in members {
            assert_eq!(levels.insert(format!("{owner}::{member}"), level), None, "{owner}::{member} is listed twice");
        }
    }
    levels
}

/// Returns the level of each state key. Its name includes the stored bytes, which pins them too.
fn state_key_levels() -> BTreeMap<String, u32> {
    StateKey::ALL.iter().map(|key| (format!("StateKey::{key:?}={}", key.bytes().escape_ascii()), key.level())).collect()
}

/// Returns the constants with which the apply logic selects its rules.
fn level_constants() -> BTreeMap<String, u32> {
    let parse = |declaration: &str| {
        let (name, rest) = declaration.split_once(": u32 = ")?;
        Some((format!("const::LEVEL_{name}"), rest.split_once(';')?.0.parse().ok()?))
    };
    let declarations = include_str!("../entry.rs").split("const LEVEL_").skip(1);
    declarations.map(|declaration| parse(declaration).expect("a level is an integer literal")).collect()
}

fn members<T: DeserializeOwned>() -> BTreeSet<String> {
    samples::<T>().into_iter().flat_map(|sample| sample.members).collect()
}

fn family_members(family: Family) -> BTreeSet<String> {
    match family {
        Family::State => StateKey::ALL.iter().copied().flat_map(state_members).collect(),
        Family::Edges => &members::<Inode>() | &members::<extension::Field>(),
        Family::Inodes => members::<Parent>(),
        Family::Operations => members::<OperationRecord>(),
        Family::Mounts => members::<Mount>(),
        Family::Intents => members::<Intent>(),
        Family::Detached => members::<Detached>(),
        Family::Loads => members::<Load>(),
        Family::Persists => members::<Persist>(),
        Family::Workers => members::<WorkerRecord>(),
        Family::Containers | Family::Incomplete => BTreeSet::new(),
    }
}

fn state_members(key: StateKey) -> BTreeSet<String> {
    match key {
        StateKey::Applied
        | StateKey::LiveIndex
        | StateKey::LiveChunk
        | StateKey::Members
        | StateKey::Suspended
        | StateKey::Leadership
        | StateKey::TokenChild => BTreeSet::new(),
        StateKey::Counters => members::<Counters>(),
        StateKey::SkippedContainers => members::<SkippedContainers>(),
        StateKey::TrackingPeriods => members::<TrackingPeriods>(),
        StateKey::AccessBitmap => members::<AccessBitmap>(),
        StateKey::Pins => members::<Pins>(),
        StateKey::ManifestPage => members::<ManifestPage>(),
        StateKey::Leftovers => members::<Leftovers>(),
        StateKey::AccessKey => members::<AccessKey>(),
        StateKey::JobTable => members::<JobTable>(),
        StateKey::Job => members::<Job>(),
        StateKey::JobPaths => members::<JobPaths>(),
        StateKey::ReplicationRules => members::<ReplicationRules>(),
        StateKey::SyncPoints => members::<SyncPoints>(),
        StateKey::TtlRule => members::<TtlRule>(),
        StateKey::UsageBucket => members::<UsageBucket>(),
        StateKey::UsageSequence => members::<savings::UsageSequence>(),
        StateKey::Session => members::<Session>(),
        StateKey::InodeLocks => members::<InodeLocks>(),
        StateKey::FormerPlace => members::<retention::FormerPlace>(),
        StateKey::Fence => members::<fence::Fence>(),
        StateKey::Pinners => members::<Pinners>(),
        StateKey::Limits => members::<Limits>(),
        StateKey::ClockJumps => members::<crate::clock::ClockJumps>(),
        StateKey::Warehouse => members::<Warehouse>(),
        StateKey::WorkerOrders => members::<WorkerOrders>(),
        StateKey::Users => members::<types::UserTable>(),
        StateKey::RememberedRights => members::<Remembered>(),
        StateKey::RightsTable => members::<RightsTable>(),
        StateKey::RightsUsage => members::<RightsUsage>(),
        StateKey::TokenCount => members::<token_index::TokenCount>(),
        StateKey::Token => members::<Token>(),
        StateKey::RevokedCertificate => members::<RevokedCertificate>(),
    }
}
