//! `goosefs fsck`

use super::CommandResult;
use super::format::confirm;
use crate::settings::{Settings, roles};
use crate::{output, progress};
use ::master::{Altered, Finding, Fsck, MasterConfig};
use anyhow::{Context as _, bail};
use rpc::SystemClock;
use serde_json::json;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use types::Clock as _;

#[derive(clap::Args, Debug)]
#[command(after_help = "A member of a group is checked but not repaired, because it would diverge from the other \
                        masters. Repair a running group with `goosefs fsadmin doctor metadata --repair`. To replace one \
                        damaged master, see docs/operate/losing-a-master.md.\n\n\
                        Examples:\n  goosefs fsck --offline\n  goosefs fsck --offline --json | grep orphans\n  \
                        goosefs fsck --offline --repair\n\n\
                        Exits with 0 if no problems remain, otherwise 1.")]
pub struct Args {
    /// Check a stopped master (for a running one, use goosefs fsadmin doctor metadata)
    #[arg(long, required = true)]
    offline: bool,
    /// Repair problems after confirmation, recording each change in a file first
    #[arg(long)]
    repair: bool,
    /// Do not ask for confirmation
    #[arg(long, requires = "repair")]
    force: bool,
    /// Print each finding as a line of JSON, and a summary as the last one
    #[arg(long)]
    json: bool,
}

/// The totals of one check of the metadata.
#[derive(Default)]
struct CheckTotals {
    kinds: BTreeMap<&'static str, u64>,
    repairable: u64,
    records_checked: u64,
}

impl CheckTotals {
    fn count(&self) -> u64 {
        self.kinds.values().sum()
    }
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    assert!(args.offline, "the argument parser requires --offline");
    let config = roles::master(settings)?;
    let fsck = Fsck::open(&config)?;
    if !args.json {
        println!("{}, up to {}", fsck.cluster(), fsck.applied());
    }
    fsck.notes().iter().for_each(|note| eprintln!("goosefs: {note}"));
    let mut totals = check(&fsck, args.json)?;
    let mut repaired = 0;
    let mut record = None;
    if args.repair && totals.repairable > 0 {
        if let Some(reason) = fsck.repair_refusal() {
            bail!("{} findings are not repaired: {reason}", totals.repairable);
        }
        let affected = format!("{} records or more in {}", totals.repairable, config.metastore_dir.display());
        if !confirm(args.force, &format!("This changes {affected}."), "nothing was changed")? {
            bail!("{affected} would be changed; confirm that with --force");
        }
        let mut repair_log = RepairLog::create(&config)?;
        let bar = progress::counter("repair");
        let outcome = fsck.repair(|altered| repair_log.append(altered), |records| bar.set_position(records));
        bar.finish_and_clear();
        repaired = outcome
            .with_context(|| format!("the changes made so far are recorded in {}", repair_log.path.display()))?;
        record = Some(repair_log.path);
        if !args.json {
            println!("Repaired {repaired}. Remaining problems:");
        }
        totals = check(&fsck, args.json)?;
    }
    match args.json {
        true => println!("{}", summary(&totals, repaired, record.as_deref())),
        false => print!("{}", format_text(&totals, record.as_deref(), args.repair)),
    }
    Ok(if totals.count() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Checks all records, and prints each finding as it is discovered.
fn check(fsck: &Fsck, json: bool) -> anyhow::Result<CheckTotals> {
    let mut totals = CheckTotals::default();
    let mut out = BufWriter::new(crate::streams::stdout());
    let mut write_error = None;
    let bar = progress::counter("checked");
    let checked = fsck.check(
        |finding| {
            *totals.kinds.entry(finding.kind).or_default() += 1;
            totals.repairable += u64::from(finding.is_repairable);
            let written = match json {
                true => writeln!(out, "{}", to_json(finding)),
                false => writeln!(out, "{}    {}", format_line!("{}: {}", finding.kind, finding.what), finding.advice),
            };
            write_error = write_error.take().or(written.err());
        },
        |records| bar.set_position(records),
    );
    bar.finish_and_clear();
    if let Some(error) = write_error {
        return Err(error.into());
    }
    // Print the findings so far even if the check ended because the database is unreadable.
    out.flush()?;
    totals.records_checked = checked?;
    Ok(totals)
}

fn to_json(finding: &Finding) -> serde_json::Value {
    json!({
        "kind": finding.kind,
        "what": finding.what,
        "advice": finding.advice,
        "repairable": finding.is_repairable,
    })
}

fn summary(totals: &CheckTotals, repaired: u64, record: Option<&Path>) -> serde_json::Value {
    json!({
        "healthy": totals.count() == 0,
        "records": totals.records_checked,
        "kinds": totals.kinds,
        "repairable": totals.repairable,
        "repaired": repaired,
        "record": record,
    })
}

fn format_text(totals: &CheckTotals, record: Option<&Path>, repair: bool) -> String {
    let mut out = String::new();
    if totals.count() == 0 {
        out.push_str(&format!("Nothing is wrong with {} records.\n", totals.records_checked));
    } else {
        let rows: Vec<Vec<String>> =
            totals.kinds.iter().map(|(kind, count)| vec![format!("    {kind}"), count.to_string()]).collect();
        out.push_str(&format!(
            "{} findings in {} records:\n{}",
            totals.count(),
            totals.records_checked,
            output::columns(&rows)
        ));
        if totals.repairable > 0 && !repair {
            out.push_str(&format!("{} of them can be repaired, with --repair.\n", totals.repairable));
        }
    }
    if let Some(record) = record {
        out.push_str(&format!("The changes are recorded in {}.\n", record.display()));
    }
    out
}

/// The log of the changes that repairs make. Each commit is recorded as a line of JSON, which is synced before the
/// commit is applied.
struct RepairLog {
    path: PathBuf,
    file: File,
}

impl RepairLog {
    fn create(config: &MasterConfig) -> anyhow::Result<RepairLog> {
        let dir = &config.work_dir;
        let error_context = || format!("cannot keep a record of repairs in {}; set goosefs.work.dir", dir.display());
        fs::create_dir_all(dir).with_context(error_context)?;
        durable::make_private(dir);
        let path = dir.join(format!("fsck-{}.jsonl", SystemClock.unix().0));
        let file = File::options().write(true).create_new(true).open(&path).with_context(error_context)?;
        File::open(dir).and_then(|dir| dir.sync_all()).with_context(error_context)?;
        Ok(RepairLog { path, file })
    }

    fn append(&mut self, altered: &Altered) -> io::Result<()> {
        let mut line = serde_json::to_vec(altered)?;
        line.push(b'\n');
        self.file.write_all(&line)?;
        self.file.sync_data()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_counts_findings_by_kind_and_suggests_repair() {
        let mut totals = CheckTotals { records_checked: 70, ..CheckTotals::default() };
        assert_eq!(format_text(&totals, None, false), "Nothing is wrong with 70 records.\n");
        totals.kinds.extend([("orphans", 1), ("place-missing", 12)]);
        totals.repairable = 12;
        assert_eq!(
            format_text(&totals, None, false),
            "13 findings in 70 records:\n    orphans        1\n    place-missing  12\n12 of them can be repaired, with --repair.\n"
        );
        let text = format_text(&totals, Some(Path::new("/w/fsck-1.jsonl")), true);
        assert!(text.ends_with("The changes are recorded in /w/fsck-1.jsonl.\n") && !text.contains("--repair"));
        assert_eq!(summary(&totals, 3, None)["kinds"]["place-missing"], 12);
    }
}
