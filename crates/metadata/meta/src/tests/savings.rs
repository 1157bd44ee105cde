//! The usage history.

use super::world::World;
use crate::savings::UsageSequence;
use crate::{Op, Record, RecordUsage, Resolution, USAGE_NAMESPACES_MAX, UsageBucket, usage_history};
use types::{UnixMs, Usage};

fn bucket(path: &str, read_bytes: u64) -> UsageBucket {
    UsageBucket([(path.to_owned(), Usage { read_bytes, ..Usage::default() })].into())
}

fn record(world: &mut World, sequence: u64, minutes: impl IntoIterator<Item = i64>) {
    let minutes = minutes.into_iter().map(|minute| (UnixMs(minute * 60_000), bucket("/a", 1))).collect();
    world.run(Op::RecordUsage(RecordUsage { sequence, minutes })).outcome.expect("a usage entry is never rejected");
}

/// Returns the number and the bytes read of each bucket.
fn history(world: &World, resolution: Resolution) -> Vec<(i64, u64)> {
    let buckets = usage_history(&world.store, resolution, UnixMs(0)).expect("the store is readable");
    buckets.iter().map(|(start, bucket)| (start.0 / resolution.step_ms(), bucket.total().read_bytes)).collect()
}

#[test]
fn usage_is_added_to_every_resolution_and_a_retry_counts_once() {
    let mut world = World::with("");
    record(&mut world, 1, [59, 60]);
    record(&mut world, 2, [60]);
    for stale in [0, 1, 2, 4] {
        record(&mut world, stale, [60]);
    }
    assert_eq!(history(&world, Resolution::Minute), [(59, 1), (60, 2)]);
    assert_eq!(history(&world, Resolution::Hour), [(0, 1), (1, 2)]);
    assert_eq!(history(&world, Resolution::Day), [(0, 3)]);
}

#[test]
fn the_usage_history_keeps_the_newest_buckets() {
    const DAYS: i64 = 410;
    let mut world = World::with("");
    record(&mut world, 1, (0..DAYS).map(|day| day * 1440));
    for resolution in [Resolution::Minute, Resolution::Hour, Resolution::Day] {
        let kept = history(&world, resolution);
        assert_eq!(kept.len(), resolution.kept());
        assert_eq!(kept.last(), Some(&((DAYS - 1) * 86_400_000 / resolution.step_ms(), 1)));
    }
}

#[test]
fn usage_of_too_many_namespaces_is_added_to_the_others() {
    let mut all = UsageBucket::default();
    (0..300).for_each(|number| all.merge(&bucket(&format!("/{number}"), 1)));
    assert_eq!((all.0.len(), all.total().read_bytes), (USAGE_NAMESPACES_MAX + 1, 300));
    assert_eq!(all.0[Usage::OTHERS].read_bytes, 44);
}

#[test]
fn usage_records_are_pinned() {
    let bytes: Vec<u8> = [1, 1, 1, b'/'].into_iter().chain(1..=14).collect();
    let usage = Usage {
        read_bytes: 1,
        cached_bytes: 2,
        short_circuit_bytes: 3,
        fallback_bytes: 4,
        direct_requests: 5,
        direct_bytes: 6,
        store_get_requests: 7,
        store_head_requests: 8,
        store_list_requests: 9,
        store_write_requests: 10,
        store_delete_requests: 11,
        store_read_bytes: 12,
        store_write_bytes: 13,
        cache_mebibyte_seconds: 14,
    };
    assert_eq!(UsageBucket([("/".to_owned(), usage)].into()).encode()[..], bytes[..]);
    assert_eq!(UsageSequence(7).encode()[..], [1, 7]);
}
