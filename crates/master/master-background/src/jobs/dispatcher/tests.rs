use super::*;
use futures::FutureExt;
use futures::future::BoxFuture;
use meta::JobWork;

const WORKER: WorkerId = WorkerId(7);

fn dispatcher() -> Dispatcher {
    let dispatcher = Dispatcher::default();
    assert!(!dispatcher.heartbeat(WORKER, 0, Monotonic::default()), "no job runs");
    dispatcher
}

fn spec() -> JobSpec {
    JobSpec::new(JobWork::Load { replicas: 1 })
}

/// Queues a task of 1,000 bytes.
fn queue<'a>(job: &'a TaskSubmitter<'_>, id: u64) -> BoxFuture<'a, Result<TaskResult, Failure>> {
    let mut task = job.run(WORKER, JobTask { id, ..JobTask::default() }, 1_000).boxed();
    assert!((&mut task).now_or_never().is_none());
    task
}

/// Returns the tasks to start and to cancel on a worker with two slots.
fn poll(dispatcher: &Dispatcher, held: &[u64], at_ms: u64) -> (Vec<u64>, Vec<u64>) {
    let request = PollTasksRequest { worker: WORKER.0, held: held.to_vec(), slots: 2, warming_slots: 3 };
    let response = dispatcher.state.lock().assign(&request, Monotonic(Duration::from_millis(at_ms)));
    (response.start.iter().map(|task| task.id).collect(), response.cancel)
}

#[test]
fn warm_tasks_have_their_own_slot_count_and_delay_no_other_job() {
    let dispatcher = dispatcher();
    let warming = dispatcher.open(JobId(1), &JobSpec { priority: -100, ..spec() });
    let task = |id| JobTask { id, action: Some(Action::Warm(id)), ..JobTask::default() };
    let mut tasks = [1, 2, 3, 4].map(|id| warming.run(WORKER, task(id), 1_000).boxed());
    assert!(tasks.iter_mut().all(|task| task.now_or_never().is_none()));
    assert_eq!(poll(&dispatcher, &[], 0).0, [1, 2, 3]);
    let other = dispatcher.open(JobId(2), &spec());
    let _task = queue(&other, 5);
    assert_eq!(poll(&dispatcher, &[1, 2, 3], 0).0, [5]);
}

#[test]
fn an_idle_poll_waits_until_a_job_starts_or_the_master_stops() {
    let dispatcher = dispatcher();
    let idle_poll = || {
        let mut waiting = dispatcher.wait_for_job().boxed();
        assert!((&mut waiting).now_or_never().is_none());
        waiting
    };
    let (waiting, job) = (idle_poll(), dispatcher.open(JobId(1), &spec()));
    assert!(waiting.now_or_never().is_some());
    drop(job);
    let waiting = idle_poll();
    dispatcher.close();
    assert!(waiting.now_or_never().is_some() && dispatcher.wait_for_job().now_or_never().is_some());
}

#[test]
fn higher_priority_starts_first_and_a_lost_response_is_repeated() {
    let dispatcher = dispatcher();
    let low = dispatcher.open(JobId(1), &spec());
    let high = dispatcher.open(JobId(2), &JobSpec { priority: 1, ..spec() });
    let [first, _second, _urgent] = [queue(&low, 1), queue(&low, 2), queue(&high, 3)];
    assert_eq!(poll(&dispatcher, &[], 0).0, [1, 3]);
    assert_eq!(poll(&dispatcher, &[], 0).0, [1, 3]);
    drop(first);
    assert_eq!(poll(&dispatcher, &[1, 3], 0), (vec![2], vec![1]));
    let _late = queue(&high, 4);
    assert_eq!(poll(&dispatcher, &[2, 3], 0).0, [4], "a task of lower priority must not delay an urgent task");
}

#[test]
fn one_user_cannot_keep_another_from_a_worker() {
    let dispatcher = dispatcher();
    let greedy = dispatcher.open(JobId(1), &JobSpec { priority: 100, ..spec() });
    let other = dispatcher.open(JobId(2), &spec());
    greedy.set_user("bob");
    other.set_user("alice");
    let _tasks = [queue(&greedy, 1), queue(&greedy, 2), queue(&greedy, 3), queue(&other, 4), queue(&other, 5)];
    assert_eq!(poll(&dispatcher, &[], 0).0, [1, 2, 4]);
}

#[test]
fn a_bandwidth_limit_spaces_tasks_out_without_delaying_other_jobs() {
    let dispatcher = dispatcher();
    let limited = dispatcher.open(JobId(1), &JobSpec { bytes_per_second: Some(1_000), ..spec() });
    let other = dispatcher.open(JobId(2), &spec());
    let [_first, _second, unlimited] = [queue(&limited, 1), queue(&limited, 2), queue(&other, 3)];
    assert_eq!(poll(&dispatcher, &[], 60_000).0, [1, 3]);
    drop(unlimited);
    assert!(poll(&dispatcher, &[1], 60_900).0.is_empty());
    assert_eq!(poll(&dispatcher, &[1], 61_000).0, [2]);
}

#[test]
fn a_silent_worker_fails_its_tasks_and_returns_their_slots() {
    let dispatcher = dispatcher();
    let job = dispatcher.open(JobId(1), &JobSpec { tasks_max: Some(1), ..spec() });
    let tasks = [queue(&job, 1), queue(&job, 2)];
    assert_eq!(poll(&dispatcher, &[], 0).0, [1]);
    dispatcher.state.lock().retain_workers(|_, _| false);
    for task in tasks {
        assert!(matches!(task.now_or_never(), Some(Err(Failure { cause: Cause::Cluster, .. }))));
    }
    assert!(dispatcher.heartbeat(WORKER, 0, Monotonic::default()));
    let _again = queue(&job, 3);
    assert_eq!(poll(&dispatcher, &[1], 0), (vec![3], vec![1]));
}

#[test]
fn a_job_in_a_rate_limited_namespace_leaves_slots_to_other_jobs() {
    let dispatcher = dispatcher();
    let limited = dispatcher.open(JobId(1), &spec());
    dispatcher.state.lock().jobs.entry(JobId(1)).and_modify(|budget| budget.is_throttled = true);
    let _slow = [queue(&limited, 1), queue(&limited, 2)];
    assert_eq!(poll(&dispatcher, &[], 0).0, [1]);
    let other = dispatcher.open(JobId(2), &spec());
    let _fast = queue(&other, 3);
    assert_eq!(poll(&dispatcher, &[1], 0).0, [3]);
}
