use super::*;
use types::InodeId;

fn at(ms: u64) -> Monotonic {
    Monotonic(Duration::from_millis(ms))
}

fn file(number: u64) -> Renewal {
    Renewal::Inode(InodeId(number))
}

/// Fails every task that is due, and returns their number.
fn fail_due(queue: &mut StoreQueue, now: Monotonic) -> usize {
    let tasks = queue.start_due(now);
    for task in &tasks {
        queue.finish(task.clone(), Some("expired".to_owned()));
    }
    tasks.len()
}

/// Returns a queue whose store has refused file 0 often enough for a probe.
fn refused() -> StoreQueue {
    let mut queue = StoreQueue::default();
    for _ in 0..REFUSALS_BEFORE_PROBE {
        queue.record_refusal(at(0), file(0), "denied".to_owned());
    }
    queue
}

/// Returns a queue whose probe has failed, with files 1 to 100 waiting.
fn expired() -> StoreQueue {
    let mut queue = refused();
    fail_due(&mut queue, at(0));
    (1..=100).for_each(|number| queue.defer(at(0), file(number)));
    queue
}

#[test]
fn queue_is_bounded_and_holds_each_renewal_once() {
    let mut queue = StoreQueue::default();
    assert_eq!((0..20_000).filter(|number| queue.push(file(*number))).count(), QUEUED_MAX);
    assert_eq!(queue.start_due(at(0)).len(), CONCURRENCY);
    assert!(!queue.push(file(0)));
    assert!(!queue.push(file(100)));
}

#[test]
fn slow_store_is_renewed_at_full_concurrency() {
    let mut queue = StoreQueue::default();
    (0..100).for_each(|number| queue.record_failure(at(0), file(number), "slow".to_owned()));
    assert_eq!(queue.start_due(at(0)).len(), CONCURRENCY);
    assert!(queue.start_due(at(3_000)).is_empty());
    queue.record_success();
    queue.finish(Task::Renew(file(5)), None);
    assert_eq!(queue.start_due(at(3_000)), [Task::Renew(file(16))]);
    assert_eq!(queue.stale_cause(), None);
}

#[test]
fn expired_credential_is_retried_with_backoff() {
    let mut queue = expired();
    let retries: Vec<u64> = (0..20_000).filter(|ms| fail_due(&mut queue, at(*ms)) > 0).collect();
    assert_eq!(retries, [250, 750, 1_750, 3_750, 7_750, 12_750, 17_750]);
    assert!(queue.has_outage());
    assert_eq!(queue.stale_cause(), Some("expired"));
}

#[test]
fn successful_lookup_ends_the_outage_although_the_probe_fails() {
    let mut queue = expired();
    assert_eq!(queue.start_due(at(250)), [Task::Probe, Task::Renew(file(1))]);
    queue.record_success();
    queue.finish(Task::Renew(file(1)), None);
    queue.finish(Task::Probe, Some("denied".to_owned()));
    assert!(!queue.has_outage());
    assert_eq!(queue.start_due(at(250)).len(), CONCURRENCY);
}

#[test]
fn refused_path_is_reported_until_it_works_and_delays_no_other() {
    let mut queue = refused();
    assert_eq!(queue.start_due(at(0)), [Task::Probe, Task::Renew(file(0))]);
    queue.finish(Task::Probe, None);
    queue.finish(Task::Renew(file(0)), Some("denied".to_owned()));
    assert!(!queue.has_outage());
    queue.push(file(1));
    assert_eq!(queue.start_due(at(1)), [Task::Renew(file(1))]);
    queue.record_success();
    assert_eq!(queue.stale_cause(), Some("denied"));
    assert_eq!(queue.start_due(at(250)), [Task::Renew(file(0))]);
    queue.finish(Task::Renew(file(0)), None);
    assert_eq!(queue.stale_cause(), None);
}

#[test]
fn renewal_without_a_store_request_does_not_end_the_outage() {
    let mut queue = StoreQueue::default();
    queue.record_failure(at(0), file(0), "slow".to_owned());
    assert_eq!(queue.start_due(at(0)), [Task::Renew(file(0))]);
    queue.finish(Task::Renew(file(0)), None);
    assert!(queue.has_outage());
    assert_eq!(queue.start_due(at(250)), [Task::Probe]);
    assert!(queue.start_due(at(10_000)).is_empty());
    queue.finish(Task::Probe, None);
    assert!(!queue.has_outage());
}

#[test]
fn unused_store_is_no_longer_retried() {
    let mut queue = expired();
    assert!(queue.start_due(at(0) + IDLE_TIMEOUT).is_empty());
    assert_eq!(queue.stale_cause(), None);
    assert!(queue.push(file(1)));
}
