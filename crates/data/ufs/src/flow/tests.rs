//! The order in which a flow runs its requests, on Tokio's paused clock.

use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;

/// Returns a flow that has narrowed to `width`.
fn narrow_flow(width: usize) -> Arc<Flow> {
    let flow = Flow::new(Widths { initial: 2 * width, min: 1 });
    let second = Duration::from_secs(1);
    let throttled = Sample { duration: second, responses: 1, throttles: 9, ..Sample::default() };
    flow.state.lock().controller.update(&throttled);
    flow
}

fn enter(flow: &Arc<Flow>, priority: Priority) -> BoxFuture<'_, Slot> {
    flow.enter(PriorityCell::new(priority)).boxed()
}

#[track_caller]
fn start(flow: &Arc<Flow>, priority: Priority) -> Slot {
    enter(flow, priority).now_or_never().expect("the request starts at once")
}

#[tokio::test(start_paused = true)]
async fn prefetch_waits_in_order_while_readers_and_one_load_do_not() {
    let flow = Flow::new(Widths { initial: 2, min: 1 });
    let first = start(&flow, Priority::Prefetch);
    let _reader = start(&flow, Priority::Reader);
    let _second = start(&flow, Priority::Prefetch);
    let mut third = enter(&flow, Priority::Prefetch);
    let mut fourth = enter(&flow, Priority::Prefetch);
    assert!((&mut third).now_or_never().is_none() && (&mut fourth).now_or_never().is_none());
    let load = start(&flow, Priority::Bulk);
    assert!(enter(&flow, Priority::Bulk).now_or_never().is_none());
    drop((first, load));
    assert!((&mut fourth).now_or_never().is_none());
    assert!(third.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn on_a_narrow_link_prefetch_pauses_for_a_reader_until_it_is_promoted() {
    let flow = narrow_flow(1);
    let prefetch = start(&flow, Priority::Prefetch);
    assert!(prefetch.wait_for_turn().now_or_never().is_some());
    let reader = start(&flow, Priority::Reader);
    let mut paused = prefetch.wait_for_turn().boxed();
    assert!((&mut paused).now_or_never().is_none());
    drop(reader);
    assert!(paused.now_or_never().is_some());

    let _reader = start(&flow, Priority::Reader);
    let mut paused = prefetch.wait_for_turn().boxed();
    assert!((&mut paused).now_or_never().is_none());
    prefetch.priority.raise(Priority::Reader);
    assert!(paused.now_or_never().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_queue_waits_while_others_advance_but_not_behind_silence() {
    let flow = narrow_flow(1);
    let _running = start(&flow, Priority::Bulk);
    let mut queued = enter(&flow, Priority::Bulk);
    for _ in 0..100 {
        flow.record_progress();
        assert!(tokio::time::timeout(STANDSTILL / 2, &mut queued).await.is_err());
    }
    let started = tokio::time::timeout(STANDSTILL, queued).await.expect("nothing has moved");
    assert!(started.wait_for_turn().now_or_never().is_some(), "it is not paused again");
}

#[tokio::test(start_paused = true)]
async fn bytes_that_are_sent_again_stop_the_silence_from_growing_but_do_not_end_it() {
    let flow = Flow::new(Widths { initial: 1, min: 1 });
    let second = Duration::from_secs(1);
    Watch::new(Role::Measured(flow.clone())).record_sent(100);
    tokio::time::advance(15 * second).await;
    let repetition = Watch::repeating(Role::Measured(flow.clone()), 100);
    tokio::time::advance(40 * second).await;
    repetition.record_sent(100);
    assert_eq!(flow.silence(), Some(15 * second));
    repetition.record_sent(1);
    assert_eq!(flow.silence(), Some(Duration::ZERO));
}

#[tokio::test(start_paused = true)]
async fn parts_overflow_only_as_far_as_a_trial_or_a_gain_has_widened_the_flow() {
    let flow = Flow::new(Widths { initial: 64, min: 4 });
    let overflow = || std::iter::from_fn(|| flow.try_overflow()).collect::<Vec<_>>();
    // Reports two seconds with these connections, which move the bytes of `useful` ones. The first sample settles.
    let measure = |connections: u32, useful: u64| {
        let state = &mut *flow.state.lock();
        let duration = Duration::from_secs(1);
        let was_limited = std::mem::take(&mut state.sample.was_limited);
        let body_wait = duration * connections;
        let sample = Sample { duration, bytes: useful << 22, body_wait, was_limited, ..Sample::default() };
        state.controller.update(&Sample { was_limited: false, ..sample.clone() });
        state.controller.update(&sample);
    };
    assert!(overflow().is_empty());
    measure(23, 23);
    let first_trial = overflow();
    assert_eq!(first_trial.len(), 16);
    measure(39, 39);
    let second_trial = overflow();
    assert_eq!(second_trial.len(), 32);

    measure(71, 39);
    assert!(overflow().is_empty());
    assert!(!flow.state.lock().sample.was_limited, "the parts of the failed trial would start another");
    drop((first_trial, second_trial));
    assert_eq!(overflow().len(), 16);
}
