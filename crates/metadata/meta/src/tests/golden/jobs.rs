//! Golden bytes of the entries and records of jobs.

use super::*;
use crate::tests::world::World;

#[test]
fn job_entries_and_records_are_pinned() {
    let change = AttributeChange { mode: Some(Mode::new(0o640)), owner: Some("o".into()), group: None };
    let copy = CopyWork { target: path("/b"), overwrite: true };
    let submit = |work| {
        let limits = JobSpec { tasks_max: Some(3), files_max: Some(4), dry_run: true, ..JobSpec::automatic(work) };
        let spec = JobSpec { bytes_per_second: Some(2), lifetime_ms: Some(5), ..limits };
        JobOp::Submit { token: OperationId(9), spec, paths: vec![path("/a")] }
    };
    let [total, done, skipped, failed] = [1, 2, 3, 4].map(|files| Tally { files, bytes: 10 * files });
    let progress = JobProgress {
        phase: JobPhase::Cleanup,
        cursor: Some(JobCursor { root: 0, path: path("/a/f") }),
        total,
        done,
        skipped,
        failed,
        required_bytes: 5,
        missing_bytes: 6,
        capacity_bytes: Some(7),
    };
    let (job, failures) = (JobId(1), vec![JobFailure { path: path("/a/e"), reason: "r".into() }]);
    let ops = [
        submit(JobWork::Load { replicas: 2 }),
        submit(JobWork::Free { forced: true }),
        submit(JobWork::Persist),
        submit(JobWork::Copy(copy.clone())),
        submit(JobWork::Move(copy)),
        submit(JobWork::Replicate),
        submit(JobWork::SetAttributes(change.clone())),
        JobOp::Retry(job),
        JobOp::Checkpoint { job, version: 1, progress, failures, end: Some(JobEnd::Aborted("w".into())) },
        JobOp::SetAttributes { inode: InodeId(1), change },
        JobOp::RemoveMoved { path: path("/a"), source: ContainerId(3), copy: ContainerId(4) },
        JobOp::SetReplication { path: path("/"), min: Some(1), max: Some(Some(2)) },
    ];
    let (mut world, mut text) = (World::with(""), String::new());
    for op in ops.map(|op| Op::Job(Box::new(op))) {
        text += &line("entry", &entry(op.clone()));
        world.run(op);
    }
    text +=
        &line("job", &crate::job(&world.store, job).expect("the store is readable").expect("the job was submitted"));
    text += &line("paths", &crate::job::JobPaths(vec![path("/a")]));
    text += &line("table", &job_table(&world.store).expect("the store is readable"));
    text += &line("replication", &replication_rules(&world.store).expect("the store is readable"));
    expect_file!["../../../golden/jobs.txt"].assert_eq(&text);
}
