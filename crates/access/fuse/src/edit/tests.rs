//! Runs the editor against a model, with two mounts and with a crash or an error at every step.

mod harness;
mod model;

use crate::budget::{length_of, to_usize};
use client::resumable::policy::{Cause, Retries};
use fuser::Errno;
use harness::{FIRST_CONTENT, OpenFile, Request, explore};
use model::{Version, write_at};
use std::cell::Cell;
use std::time::{Duration, Instant};
use types::ContainerId;

/// The pages of a mapping. The middle one has bytes of both halves of the file.
const PAGE_BYTES: usize = 4;
const HALF_BYTES: usize = FIRST_CONTENT.len() / 2;

#[test]
fn a_single_writer_sees_a_local_file_and_commits_only_what_it_has_seen() {
    explore(async |mut file| {
        if file.host.index > 0 {
            return;
        }
        file.host.world.lock().is_spool_tight = true;
        let mut expected = FIRST_CONTENT.to_vec();
        for value in 2..40 {
            let request = any_request(&file, length_of(&expected), value);
            let known_count = file.history().len();
            let was_unspooled = file.edit().is_unspooled();
            let outcome = file.request(&request).await;
            for version in &file.history()[known_count..] {
                assert_eq!(version.content, expected, "{request:?}");
            }
            assert!(outcome.is_ok() || file.has_excuse() || (was_unspooled && outcome == Err(Errno::ENOSPC)));
            if file.has_reported_loss() {
                assert!(outcome.is_err() && file.has_excuse());
                file.reopen();
                expected = file.read();
            } else if outcome.is_ok() {
                apply(&request, &mut expected);
                assert!(!matches!(request, Request::Commit) || file.current().content == expected);
            } else if !file.edit().is_unspooled() {
                expected = check_failed_request(&request, &expected, file.read());
            }
            assert!(file.edit().is_unspooled() || file.read() == expected, "{request:?}");
        }
    });
}

#[test]
fn appends_of_two_hosts_land_once_and_committed_ones_never_move() {
    explore(async |mut file| {
        let mut accepted = Vec::new();
        let mut followed = Vec::new();
        for round in 0..8 {
            let line = vec![own_value(&file, round); 2];
            if file.request(&Request::Append(line.clone())).await.is_err() {
                return assert!(file.has_excuse());
            }
            accepted.extend(line);
            let request = match file.host.below(4) {
                _ if round == 7 => Request::Commit,
                0 => continue,
                1 => Request::Lock,
                _ => Request::CommitEarly,
            };
            assert!(file.request(&request).await.is_ok() || file.has_excuse());
            let mut committed = file.current().content.to_vec();
            committed.retain(|value| accepted.contains(value));
            assert!(accepted.starts_with(&committed));
            if file.has_reported_loss() {
                return;
            }
            if round == 7 || !file.edit().may_move(&(0..u64::MAX)) {
                assert_eq!(committed, accepted);
                assert!(file.read().starts_with(&followed));
                followed = file.read();
            }
        }
        assert!(file.history().windows(2).all(|pair| pair[1].content.starts_with(&pair[0].content)));
    });
}

#[test]
fn a_commit_outlasts_conflicts_timeouts_and_lost_replies_and_lands_once() {
    explore(async |mut file| {
        for round in 0..4 {
            let value = own_value(&file, round);
            if file.request(&Request::Append(vec![value])).await.is_err() {
                return assert!(file.has_excuse());
            }
            if file.request(&Request::Commit).await.is_err() {
                return assert!(file.host.state().has_final_fault);
            }
            assert_eq!(file.current().content.iter().filter(|byte| **byte == value).count(), 1);
        }
    });
}

#[test]
fn retries_end_unless_other_writers_make_progress() {
    let start = Instant::now();
    for (cause, commits_per_second, expected) in [
        (Cause::Refusal, 0, Some(0)),
        (Cause::Unexplained, 0, Some(2)),
        (Cause::Transient, 0, Some(60)),
        (Cause::Conflict, 0, Some(5)),
        (Cause::Conflict, 1, None),
    ] {
        let mut retries = Retries::new(Duration::from_secs(60));
        let last_second = (0..100).find(|second| {
            retries.target = Some(ContainerId(1 + second * commits_per_second).file());
            retries.next_delay(cause, start + Duration::from_secs(*second), 0).is_none()
        });
        assert_eq!(last_second, expected, "{cause:?}");
    }
}

#[test]
fn halves_that_share_a_page_are_merged() {
    explore(async |mut file| {
        file.overwrites = file.host.below(2) == 0;
        // The mapping never learns of the other host's changes.
        let mut pages = file.read();
        for _ in 0..4 {
            if file.host.below(3) == 0 && file.request(&Request::Truncate(length_of(&pages))).await.is_err() {
                break;
            }
            if !change_own_half(&mut file, &mut pages).await || !commit_own_half(&mut file, &pages).await {
                break;
            }
            assert_eq!(file.read(), pages);
        }
        check_halves(&file.history());
    });
}

#[test]
fn halves_are_merged_after_the_cache_has_evicted_their_base() {
    explore(async |mut file| {
        file.host.world.lock().evicts = true;
        // An `open` that another commit overtakes may not get its copy.
        loop {
            let known_count = file.history().len();
            file.reopen();
            file.request(&Request::OpenForMapping).await.unwrap();
            if file.history().len() == known_count {
                break;
            }
        }
        let mut pages = file.read();
        for _ in 0..3 {
            if !change_own_half(&mut file, &mut pages).await || !commit_own_half(&mut file, &pages).await {
                break;
            }
        }
        check_halves(&file.history());
    });
}

#[test]
fn locked_halves_are_merged_and_a_lock_shows_the_other_half() {
    explore(async |mut file| {
        file.host.state().has_range_locks = true;
        let mut pages = file.read();
        for _ in 0..4 {
            let latest = file.history().len() - 1;
            if file.request(&Request::Lock).await.is_err() {
                assert!(file.has_excuse());
                break;
            }
            let own = file.host.index;
            assert_eq!(half(&file.read(), own), half(&pages, own));
            pages = file.read();
            assert!(file.history()[latest..].iter().any(|it| half(&it.content, 1 - own) == half(&pages, 1 - own)));
            let unlocks = file.host.below(3) > 0;
            if !change_own_half(&mut file, &mut pages).await || (unlocks && !commit_own_half(&mut file, &pages).await) {
                break;
            }
        }
        check_halves(&file.history());
    });
}

#[test]
fn a_change_in_place_fails_exactly_if_it_cannot_be_merged() {
    let merge_count = Cell::new(0);
    let refusal_count = Cell::new(0);
    explore(async |mut file| {
        let evicts = file.host.below(4) == 0;
        file.host.world.lock().evicts |= evicts;
        for round in 0..5 {
            file.reopen();
            let base_index = file.history().len() - 1;
            let value = own_value(&file, round);
            if file.host.below(4) == 0 {
                rewrite_or_append(&mut file, value).await;
                continue;
            }
            let offset = 1 + file.host.below(3);
            let mut outcome = file.request(&Request::Write { offset, data: vec![value] }).await;
            if outcome.is_ok() {
                outcome = file.request(&Request::Commit).await;
            }
            let history = &file.history()[base_index..];
            let base = &history[0].content;
            let is_patch = |version: &Version| version.content.len() == base.len() && version.content[0] == base[0];
            let keeps_byte = |version: &Version| version.content[to_usize(offset)] == base[to_usize(offset)];
            let own: Vec<_> = (1..history.len()).filter(|at| history[*at].author == Some(file.host.index)).collect();
            if let [at] = own[..] {
                assert!(history[..at].iter().all(is_patch) && keeps_byte(&history[at - 1]));
                let mut expected = history[at - 1].content.to_vec();
                expected[to_usize(offset)] = value;
                assert_eq!(history[at].content, expected);
                merge_count.set(merge_count.get() + u32::from(at > 1));
            } else {
                assert!(own.is_empty() && outcome.is_err());
            }
            if outcome.is_err() && !file.has_excuse() && !file.host.world.lock().evicts {
                assert!(own.is_empty() && !history.iter().all(|version| is_patch(version) && keeps_byte(version)));
                assert!(file.has_reported_loss());
                refusal_count.set(refusal_count.get() + 1);
            }
        }
    });
    assert!(merge_count.get() > 0 && refusal_count.get() > 0);
}

#[test]
fn a_writer_that_never_truncates_keeps_the_appends_of_another_host() {
    explore(async |mut file| {
        for round in 0..10 {
            let data = vec![own_value(&file, round)];
            let request = match file.host.below(6) {
                0 => Request::Write { offset: 0, data },
                1 => Request::Commit,
                2 | 3 => Request::CommitEarly,
                _ => Request::Append(data),
            };
            if file.request(&request).await.is_err() && file.has_reported_loss() {
                file.reopen();
            }
        }
        assert!(file.history().windows(2).all(|pair| pair[1].content[1..].starts_with(&pair[0].content[1..])));
    });
}

fn any_request(file: &OpenFile, length: u64, value: u8) -> Request {
    let data = vec![value; to_usize(1 + file.host.below(4))];
    match file.host.below(14) {
        0..=3 => Request::Write { offset: length, data },
        4 | 5 => Request::Write { offset: file.host.below(length + 3), data },
        6 | 7 => Request::Append(data),
        8 => Request::Truncate(file.host.below(length + 5)),
        9 => Request::Truncate(0),
        10 => Request::CommitEarly,
        11 => Request::OpenForMapping,
        _ => Request::Commit,
    }
}

fn apply(request: &Request, content: &mut Vec<u8>) {
    match request {
        Request::Write { offset, data } => write_at(content, *offset, data),
        Request::Append(data) => content.extend(data),
        Request::Truncate(length) => content.resize(to_usize(*length), 0),
        Request::Commit | Request::CommitEarly | Request::Lock | Request::OpenForMapping => {}
    }
}

/// Checks that a failed request has at most taken effect in part, as it may have before a crash. Returns `found`.
fn check_failed_request(request: &Request, before: &[u8], found: Vec<u8>) -> Vec<u8> {
    let mut after = before.to_vec();
    apply(request, &mut after);
    for index in 0..found.len().max(before.len()) {
        assert!([before.get(index), after.get(index)].contains(&found.get(index)), "{request:?}");
    }
    found
}

/// Returns a value that no other round and no other mount writes.
fn own_value(file: &OpenFile, round: u8) -> u8 {
    [100, 200][file.host.index] + round
}

fn half(content: &[u8], index: usize) -> &[u8] {
    &content[index * HALF_BYTES..][..HALF_BYTES]
}

/// Changes up to two bytes, often back to earlier values, and writes their pages back. Returns whether that worked.
async fn change_own_half(file: &mut OpenFile, pages: &mut [u8]) -> bool {
    for _ in 0..file.host.below(3) {
        let index = file.host.index * HALF_BYTES + file.host.world.lock().rng.index(HALF_BYTES);
        pages[index] ^= 1;
        let start = index / PAGE_BYTES * PAGE_BYTES;
        let request = Request::Write { offset: start.try_into().unwrap(), data: pages[start..][..PAGE_BYTES].to_vec() };
        if file.request(&request).await.is_err() {
            assert!(file.has_excuse());
            return false;
        }
    }
    true
}

async fn commit_own_half(file: &mut OpenFile, pages: &[u8]) -> bool {
    if file.request(&Request::Commit).await.is_err() {
        assert!(file.has_excuse() && file.has_reported_loss());
        return false;
    }
    assert_eq!(half(&file.current().content, file.host.index), half(pages, file.host.index));
    true
}

/// Checks that no commit has changed the other host's half.
fn check_halves(history: &[Version]) {
    for pair in history.windows(2) {
        let other = 1 - pair[1].author.unwrap();
        assert_eq!(half(&pair[1].content, other), half(&pair[0].content, other));
    }
}

/// Tries to append `value`, or to rewrite the file with `value` as its first byte.
async fn rewrite_or_append(file: &mut OpenFile, value: u8) {
    let mut data = file.read();
    data[0] = value;
    let requests = match file.host.below(2) {
        0 => vec![Request::Append(vec![value]), Request::Commit],
        _ => vec![Request::Truncate(0), Request::Write { offset: 0, data }, Request::Commit],
    };
    for request in &requests {
        if file.request(request).await.is_err() {
            return;
        }
    }
}
