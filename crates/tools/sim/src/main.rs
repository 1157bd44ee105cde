//! The simulator binary: runs seeds, shrinks failures and replays a seed with a full trace. Run `cargo xtask sim`.
//!
//! A seed determines a [`Plan`], which is the cluster and its workload, and a [`Schedule`] of faults. Shrinking removes
//! faults from the schedule for as long as the run still fails in the same way.

use anyhow::{Result, bail};
use clap::{Parser, ValueEnum};
use sim::{Bug, Clocks, HEALS_WITHIN_MS, Keep, Plan, Schedule, run, shrink};
use std::time::{Duration, Instant};

/// Simulated time of the idle cluster whose speed is measured.
const IDLE_MS: u64 = 60_000;

/// Simulate clusters deterministically. By default, successive seeds cycle through all scenarios
#[derive(Parser)]
#[command(name = "sim")]
struct Cli {
    /// How many seeds to run
    #[arg(long, default_value_t = 200)]
    seeds: u64,
    /// Time limit in minutes
    #[arg(long)]
    minutes: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 1)]
    from: u64,
    /// Run one seed and print its full trace
    #[arg(long, value_name = "SEED")]
    replay: Option<u64>,
    /// With --replay: shrink the schedule first if the seed fails
    #[arg(long)]
    shrunk: bool,
    /// Inject a bug
    #[arg(long)]
    bug: Option<Bug>,
    /// Also flip bits in the logs of stopped masters
    #[arg(long)]
    log_rot: bool,
    /// Also lose master disks, change the membership and purge the log early
    #[arg(long)]
    changes: bool,
    /// Also expire unused metadata after a short time
    #[arg(long)]
    forgets: bool,
    /// Stay at the first feature level, as in a group with an older release
    #[arg(long)]
    first_rules: bool,
    /// Another program writes to the store
    #[arg(long)]
    outside_writer: bool,
    /// Run active sync on a directory that another program changes
    #[arg(long, conflicts_with = "first_rules")]
    active_sync: bool,
    /// Run load, copy and move jobs; needs workers
    #[arg(long, conflicts_with_all = ["first_rules", "plain"])]
    jobs: bool,
    /// Overwrite and replace files through the native service; needs workers
    #[arg(long, conflicts_with_all = ["first_rules", "plain"])]
    native: bool,
    /// Use the native client for one client of each test directory
    #[arg(long)]
    own_clients: bool,
    /// Let clocks drift beyond the lease's tolerance; stale reads are then allowed
    #[arg(long)]
    wild_clocks: bool,
    /// Keep servers slow or wrong throughout, and check progress; use with --faults-ms 30000
    #[arg(long, conflicts_with_all = ["plain", "changes", "log_rot", "wild_clocks"])]
    degraded: bool,
    /// How many masters
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(2..=7))]
    masters: u8,
    /// How many workers; with any, files are written through them and read
    #[arg(long, value_parser = clap::value_parser!(u8).range(0..=5))]
    workers: Option<u8>,
    /// Run only masters and metadata clients, without the optional scenarios
    #[arg(long, conflicts_with_all = ["log_rot", "changes", "forgets", "first_rules", "own_clients", "outside_writer", "active_sync", "wild_clocks", "workers"])]
    plain: bool,
    /// Duration of the fault phase, in simulated milliseconds
    #[arg(long, default_value_t = 10_000)]
    faults_ms: u64,
}

fn main() -> Result<()> {
    let cli = Cli::parse();
    match cli.replay {
        Some(seed) => cli.replay(seed),
        None => cli.sweep(),
    }
}

impl Cli {
    fn plan(&self, seed: u64) -> Plan {
        let (masters, faults_ms) = (usize::from(self.masters), self.faults_ms);
        if !self.has_explicit_scenario() {
            return Plan { masters, faults_ms, ..Plan::mixed(seed) };
        }
        Plan {
            bug: self.bug,
            masters,
            faults_ms,
            workers: self.workers.map_or(if self.bug.is_some_and(Bug::needs_workers) { 2 } else { 0 }, usize::from),
            clocks: if self.wild_clocks { Clocks::Wild } else { Clocks::Bounded },
            log_rot: self.log_rot,
            forgets: self.forgets,
            first_rules: self.first_rules,
            outside_writer: self.outside_writer,
            active_sync: self.active_sync,
            jobs: self.jobs,
            native: self.native,
            degraded: self.degraded,
            own_clients: self.own_clients,
            changes: self.changes || self.bug.is_some_and(Bug::needs_changes),
            ..Plan::new(seed)
        }
    }

    /// Returns whether the command line selects a scenario instead of the default mixes. Injecting a bug counts as
    /// selecting one.
    fn has_explicit_scenario(&self) -> bool {
        let has_options = [
            self.log_rot,
            self.changes,
            self.forgets,
            self.first_rules,
            self.own_clients,
            self.outside_writer,
            self.active_sync,
            self.jobs,
            self.native,
            self.wild_clocks,
            self.degraded,
        ];
        let has_options = has_options.contains(&true);
        self.plain || has_options || self.workers.is_some() || self.bug.is_some()
    }

    /// Returns the flags that reproduce the plan of `seed`.
    fn flags(&self, seed: u64) -> String {
        let plan = self.plan(seed);
        let Plan { masters, workers, faults_ms, clocks, log_rot, changes, .. } = plan;
        let default = Plan::new(seed);
        let mut flags = String::new();
        let mut flag = |is_set: bool, text: String| flags.push_str(if is_set { &text } else { "" });
        flag(log_rot, " --log-rot".to_owned());
        flag(changes, " --changes".to_owned());
        flag(plan.forgets, " --forgets".to_owned());
        flag(plan.outside_writer, " --outside-writer".to_owned());
        flag(plan.active_sync, " --active-sync".to_owned());
        flag(plan.degraded, " --degraded".to_owned());
        flag(plan.jobs, " --jobs".to_owned());
        flag(plan.native, " --native".to_owned());
        flag(plan.first_rules, " --first-rules".to_owned());
        flag(plan.own_clients, " --own-clients".to_owned());
        flag(clocks != default.clocks, " --wild-clocks".to_owned());
        flag(workers != default.workers, format!(" --workers {workers}"));
        if let Some(bug) = self.bug.as_ref().and_then(ValueEnum::to_possible_value) {
            flag(true, format!(" --bug {}", bug.get_name()));
        }
        let is_plain = flags.is_empty();
        let mut flag = |is_set: bool, text: String| flags.push_str(if is_set { &text } else { "" });
        flag(is_plain, " --plain".to_owned());
        flag(masters != default.masters, format!(" --masters {masters}"));
        flag(faults_ms != default.faults_ms, format!(" --faults-ms {faults_ms}"));
        flags
    }

    fn replay(&self, seed: u64) -> Result<()> {
        let plan = self.plan(seed);
        let mut schedule = plan.schedule();
        if self.shrunk
            && let Err(failure) = run(plan, &schedule, Keep::Digest).verdict
        {
            schedule = shrink(plan, &schedule, failure.kind);
        }
        print_schedule(&schedule);
        let report = run(plan, &schedule, Keep::Print);
        println!("{:?}", report.statistics);
        match report.verdict {
            Ok(()) => Ok(()),
            Err(failure) => bail!("seed {seed} fails: {failure}"),
        }
    }

    fn sweep(&self) -> Result<()> {
        println!("idle: {}", idle_speed());
        let began = Instant::now();
        let time_limit = self.minutes.map(|minutes| Duration::from_secs(60 * minutes));
        let (mut ran, mut failed, mut simulated_ms, mut calls, mut slowest_ms) = (0, 0_u64, 0, 0, 0);
        let (mut refused, mut admitted, mut removed, mut snapshots, mut read_bytes) = (0, 0, 0, 0, 0);
        let (mut expired, mut own_calls, mut audits) = (0, 0, 0);
        for seed in self.from..self.from.saturating_add(self.seeds) {
            if time_limit.is_some_and(|time_limit| began.elapsed() >= time_limit) {
                break;
            }
            let plan = self.plan(seed);
            let report = run(plan, &plan.schedule(), Keep::Digest);
            ran += 1;
            simulated_ms += report.statistics.simulated_ms;
            calls += report.statistics.calls;
            refused += report.statistics.refused;
            admitted += report.statistics.admitted;
            removed += report.statistics.removed;
            read_bytes += report.statistics.read_bytes;
            snapshots += report.statistics.snapshots;
            expired += report.statistics.expired;
            own_calls += report.statistics.own_calls;
            audits += report.statistics.audits;
            slowest_ms = slowest_ms.max(report.statistics.healed_after_ms);
            if let Err(failure) = report.verdict {
                failed += 1;
                println!("seed {seed} fails: {failure}");
                println!("these faults reproduce it; replay with --replay {seed} --shrunk{}:", self.flags(seed));
                print_schedule(&shrink(plan, &plan.schedule(), failure.kind));
            }
        }
        let elapsed = began.elapsed();
        let wild_ms = Plan { clocks: Clocks::Wild, ..Plan::new(0) }.heals_within_ms();
        println!(
            "{ran} seeds, {calls} calls, {:.0} simulated s in {:.0} s ({:.0} × real time); recovered within \
             {slowest_ms} ms (limit {HEALS_WITHIN_MS} ms), {wild_ms} ms with --wild-clocks; {failed} failed",
            Duration::from_millis(simulated_ms).as_secs_f64(),
            elapsed.as_secs_f64(),
            Duration::from_millis(simulated_ms).as_secs_f64() / elapsed.as_secs_f64()
        );
        println!(
            "{refused} corrupt logs rejected, {admitted} masters added, {removed} removed, \
             {snapshots} snapshots installed, {read_bytes} bytes read through workers, {expired} inodes expired, \
             {own_calls} native client calls, {audits} audits"
        );
        if failed > 0 { bail!("{failed} of {ran} seeds failed") } else { Ok(()) }
    }
}

fn print_schedule(schedule: &Schedule) {
    schedule.0.iter().for_each(|planned| println!("  {planned}"));
}

/// Measures how much faster than real time an idle cluster is simulated. It reports wall time, and also CPU time, which
/// is more reliable on a busy machine.
fn idle_speed() -> String {
    let (began, cpu_before) = (Instant::now(), cpu_time());
    // Without test directories there are no clients, and the empty schedule has no faults.
    let plan = Plan { rooms: 0, faults_ms: IDLE_MS, ..Plan::new(1) };
    let report = run(plan, &Schedule::default(), Keep::Digest);
    let simulated = Duration::from_millis(report.statistics.simulated_ms).as_secs_f64();
    let (wall, cpu) = (began.elapsed(), cpu_time() - cpu_before);
    let speedup = |elapsed: Duration| simulated / elapsed.as_secs_f64();
    format!("{:.0} × real time, {:.0} × by processor time", speedup(wall), speedup(cpu))
}

fn cpu_time() -> Duration {
    let spent = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    Duration::new(spent.tv_sec.unsigned_abs(), u32::try_from(spent.tv_nsec).unwrap_or_default())
}
