//! Tells which container ids two histories of a cluster have in common.
//!
//! Masters whose state was put back from a copy issue the same ids again. Each leadership therefore has a random id.
//! Two histories that share a leadership agree on every container until that leadership ends in either of them.

use crate::ContainerId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::ops::Range;

/// The time from one master's election to the next one's.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct Leadership {
    pub id: u64,
    /// The lowest container that no earlier leadership has issued.
    pub first: ContainerId,
}

impl Leadership {
    /// The time before a cluster began to record its leaderships. Every history starts with it.
    pub const INITIAL: Leadership = Leadership { id: 0, first: ContainerId(0) };
}

/// Identifies the leadership that issued a container. The two together name one generation in all histories.
///
/// It is a digest of 31 bits, because that fits into the spare bits of a released sidecar.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Issuer(NonZeroU32);

impl Issuer {
    const MAX: u32 = u32::MAX >> 1;

    fn new(leadership: &Leadership) -> Issuer {
        let digest = u32::try_from(leadership.id % u64::from(Issuer::MAX)).expect("a remainder is below its divisor");
        Issuer(NonZeroU32::MIN.saturating_add(digest))
    }

    /// Returns the issuer of `container` in a history, or `None` if the list begins after that container.
    pub fn of(container: ContainerId, history: &[Leadership]) -> Option<Issuer> {
        let begun = history.partition_point(|leadership| leadership.first <= container);
        history[..begun].last().map(Issuer::new)
    }

    /// Returns `None` for 0, which stands for an unknown issuer.
    pub fn from_wire(number: u32) -> Option<Issuer> {
        NonZeroU32::new(number & Issuer::MAX).map(Issuer)
    }

    pub fn to_wire(issuer: Option<Issuer>) -> u32 {
        issuer.map_or(0, |issuer| issuer.0.get())
    }

    /// Returns whether equal ids with these issuers are known to name different files.
    pub fn differs(one: Option<Issuer>, other: Option<Issuer>) -> bool {
        one.zip(other).is_some_and(|(one, other)| one != other)
    }

    fn set_aside_offset(issuer: Option<Issuer>, attempt: u64) -> u64 {
        let seed = u64::from(Issuer::to_wire(issuer)) | (attempt << u32::BITS);
        seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> (u64::BITS - SET_ASIDE_COUNT.ilog2())
    }
}

/// The number of leaderships that a storage directory remembers.
pub const REMEMBERED_MAX: usize = 1_000;

const SET_ASIDE_COUNT: u64 = 1 << 36;
/// The highest containers, under which workers keep the only copies of another history's files.
pub const SET_ASIDE: Range<ContainerId> =
    ContainerId(ContainerId::MAX.0 + 1 - SET_ASIDE_COUNT)..ContainerId(ContainerId::MAX.0 + 1);

/// Returns the lowest container whose blocks in a storage directory may belong to another history, if there is one.
///
/// Both lists are oldest first. `leader` is complete, and `next` is the next container that it will issue. A directory
/// without a list is trusted for all containers that the leader has issued.
pub fn distrusted_from(directory: &[Leadership], leader: &[Leadership], next: ContainerId) -> Option<ContainerId> {
    if directory.is_empty() {
        return Some(next);
    }
    // The directory may be receiving blocks of this leadership right now, so `next` is no bound for it.
    if directory.last() == leader.last() {
        return None;
    }
    let positions: BTreeMap<Leadership, usize> = directory.iter().copied().zip(0..).collect();
    for (position, leadership) in leader.iter().enumerate().rev() {
        if let Some(directory_position) = positions.get(leadership) {
            let leader_end = leader.get(position + 1).map_or(next, |following| following.first);
            let directory_end = directory.get(directory_position + 1).map_or(leader_end, |following| following.first);
            return Some(leader_end.min(directory_end));
        }
    }
    Some(ContainerId(0))
}

/// Returns the container in [`SET_ASIDE`] that stands for `container` of another history.
///
/// It depends only on the issuer, so all workers choose the same one for a file's blocks. A worker that has this
/// container already asks again with a higher `attempt`.
pub fn set_aside_container(container: ContainerId, issuer: Option<Issuer>, attempt: u64) -> ContainerId {
    ContainerId(SET_ASIDE.start.0 + (container.0 + Issuer::set_aside_offset(issuer, attempt)) % SET_ASIDE_COUNT)
}

/// Reverses the first attempt of [`set_aside_container`]. Returns `None` unless `issuer` has issued that container in
/// `history`, whose next container is `next`.
pub fn original_container(
    aside: ContainerId,
    issuer: Issuer,
    history: &[Leadership],
    next: ContainerId,
) -> Option<ContainerId> {
    let first = history.iter().find(|leadership| Issuer::new(leadership) == issuer)?.first;
    let distance = aside.0.wrapping_sub(set_aside_container(first, Some(issuer), 0).0) % SET_ASIDE_COUNT;
    let original = ContainerId(first.0 + distance);
    (original < next && Issuer::of(original, history) == Some(issuer)).then_some(original)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    /// Parses leaderships of the form `id@first`.
    fn list(text: &str) -> Vec<Leadership> {
        let parse = |word: &str| {
            let (id, first) = word.split_once('@').unwrap();
            Leadership { id: id.parse().unwrap(), first: ContainerId(first.parse().unwrap()) }
        };
        text.split_whitespace().map(parse).collect()
    }

    #[test]
    fn blocks_are_distrusted_from_the_end_of_the_last_shared_leadership() {
        let cases = [
            ("nothing has changed", "0@0 1@10", "0@0 1@10", None),
            ("a held level", "0@0", "0@0", None),
            ("a released worker", "", "0@0 1@10 2@20", Some(500)),
            ("a restart", "0@0 1@10", "0@0 1@10 2@20", Some(20)),
            ("a long absence", "1@10", "0@0 1@10 2@20 3@30 4@40", Some(20)),
            ("a copy of stopped masters", "0@0 1@10 2@20", "0@0 1@10 3@20", Some(20)),
            ("a copy of running masters", "0@0 1@10 2@20", "0@0 1@10 3@15", Some(15)),
            ("a copy that ran with another cache", "0@0 1@10 2@20", "0@0 1@10 3@15 4@90", Some(15)),
            ("the newer state after the older one", "0@0 1@10 3@15", "0@0 1@10 2@20 4@30", Some(15)),
            ("a copy from before the upgrade", "0@0 1@20", "0@0 2@10", Some(10)),
            ("a copy whose leadership has not begun", "0@0 1@10 2@900", "0@0 1@10", Some(500)),
            ("a copy older than the whole list", "7@70 8@80", "0@0 1@10 9@15", Some(0)),
        ];
        for (case, directory, leader, expected) in cases {
            let verdict = distrusted_from(&list(directory), &list(leader), ContainerId(500));
            assert_eq!(verdict, expected.map(ContainerId), "{case}");
        }
    }

    #[test]
    fn workers_agree_on_the_container_of_a_file_that_is_set_aside() {
        let container = ContainerId(15);
        let aside = |history, attempt| set_aside_container(container, Issuer::of(container, &list(history)), attempt);
        assert_eq!(aside("0@0 1@10", 0), aside("1@10 2@20", 0));
        assert_ne!(aside("0@0 1@10", 0), aside("0@0 2@10", 0));
        assert_ne!(aside("", 0), aside("", 1));
        assert!(SET_ASIDE.contains(&aside("", 0)) && SET_ASIDE.contains(&aside("1@10", u64::MAX)));
    }

    #[test]
    fn a_container_returns_only_to_a_history_that_has_issued_it() {
        let far = 5 << 36;
        let cases = [
            ("the same history", 15, "0@0 1@10".to_owned(), 16, true),
            ("a later state", 15, "0@0 1@10 2@16 3@90".to_owned(), 99, true),
            ("a copy from before the file", 15, "0@0 1@10 2@15".to_owned(), 99, false),
            ("a copy whose leadership has not begun", 15, "0@0 1@10".to_owned(), 15, false),
            ("a copy from before the leadership", 15, "0@0 2@10".to_owned(), 99, false),
            ("ids that restores have raised", far + 5, format!("0@0 1@{far}"), far + 6, true),
        ];
        let issuer = Issuer::new(&list("1@10")[0]);
        for (case, container, history, next, returns) in cases {
            let aside = set_aside_container(ContainerId(container), Some(issuer), 0);
            let original = original_container(aside, issuer, &list(&history), ContainerId(next));
            assert_eq!(original, returns.then_some(ContainerId(container)), "{case}");
        }
    }

    #[derive(Clone, Debug)]
    enum Step {
        Create,
        /// A worker caches one of the files.
        Cache(usize),
        Elect,
        TakeCopy,
        PutBack(usize),
    }

    /// The masters' state. A file is a number that no other history uses, and its index is its container.
    #[derive(Clone)]
    struct Masters {
        leaderships: Vec<Leadership>,
        files: Vec<u64>,
    }

    impl Masters {
        fn next(&self) -> ContainerId {
            ContainerId(self.files.len() as u64)
        }
    }

    fn steps(put_back_weight: u32) -> impl Strategy<Value = Vec<Step>> {
        let step = prop_oneof![
            40 => Just(Step::Create),
            40 => any::<usize>().prop_map(Step::Cache),
            20 => Just(Step::Elect),
            10 => Just(Step::TakeCopy),
            put_back_weight => any::<usize>().prop_map(Step::PutBack),
        ];
        proptest::collection::vec(step, 0..80)
    }

    /// Checks after each judgement that no block of another file remains. Returns the number of dropped blocks that
    /// held the right file.
    fn run(steps: &[Step], remembered: usize) -> usize {
        let mut masters = Masters { leaderships: vec![Leadership::INITIAL], files: Vec::new() };
        let mut copies = vec![masters.clone()];
        let mut directory = masters.leaderships.clone();
        let mut blocks: BTreeMap<usize, u64> = BTreeMap::new();
        let mut false_alarms = 0;
        for (unique, step) in (1..).zip(steps) {
            match step {
                Step::Create => masters.files.push(unique),
                Step::TakeCopy => copies.push(masters.clone()),
                Step::Elect => masters.leaderships.push(Leadership { id: unique, first: masters.next() }),
                Step::PutBack(choice) => {
                    masters = copies[choice % copies.len()].clone();
                    masters.leaderships.push(Leadership { id: unique, first: masters.next() });
                }
                Step::Cache(choice) => {
                    if let Some(from) = distrusted_from(&directory, &masters.leaderships, masters.next()) {
                        let dropped = blocks.split_off(&usize::try_from(from.0).unwrap());
                        false_alarms +=
                            dropped.iter().filter(|(id, file)| masters.files.get(**id) == Some(file)).count();
                    }
                    directory = masters.leaderships[masters.leaderships.len().saturating_sub(remembered)..].to_vec();
                    assert!(blocks.iter().all(|(id, file)| masters.files.get(*id) == Some(file)), "{blocks:?}");
                    if let Some(id) = choice.checked_rem(masters.files.len()) {
                        blocks.insert(id, masters.files[id]);
                    }
                }
            }
        }
        false_alarms
    }

    proptest! {
        #[test]
        fn exactly_the_blocks_of_other_histories_are_dropped(steps in steps(10)) {
            prop_assert_eq!(run(&steps, REMEMBERED_MAX), 0);
        }

        #[test]
        fn a_short_list_keeps_no_block_of_another_history(steps in steps(10), remembered in 1..4usize) {
            run(&steps, remembered);
        }

        #[test]
        fn a_short_list_drops_nothing_within_one_history(steps in steps(1), remembered in 1..4usize) {
            let steps: Vec<Step> = steps.into_iter().filter(|step| !matches!(step, Step::PutBack(_))).collect();
            prop_assert_eq!(run(&steps, remembered), 0);
        }
    }
}
