//! Copies, moves and restores beside an outside writer, on a store whose listings lag.

const STEPS: usize = 250;

#[test]
fn newest_version_is_never_lost_and_reads_respect_freshness() {
    let (seeds, mut changes, mut reads, mut restores) = (testkit::rounds(40), 0, 0, 0);
    let mut failures = Vec::new();
    for seed in 1..=seeds {
        match sim::lake::run(seed, STEPS) {
            Ok(run) => (changes, reads, restores) = (changes + run.changes, reads + run.reads, restores + run.restores),
            Err(failure) => failures.push(format!("seed {seed} fails: {failure}")),
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
    let seeds = usize::try_from(seeds).expect("the seed count fits");
    assert!(changes > 10 * seeds && reads > 50 * seeds && restores > seeds, "{changes} {reads} {restores}");
}
