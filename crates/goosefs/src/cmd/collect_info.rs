//! `goosefs collectInfo`: gathers reports, settings and logs for a bug report.
//!
//! The site file, the environment and key files are never copied. All other text passes through the [`Redactor`].

mod redact;

use super::{CommandResult, Context};
use crate::settings::{HIDDEN, Settings};
use anyhow::Context as _;
use futures::future::join_all;
use redact::Redactor;
use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::{ExitCode, Stdio};
use std::time::Duration;

/// The commands whose output is collected.
const REPORTS: [&str; 9] = [
    "version",
    "validateConf",
    "doctor",
    "ns ls",
    "fsadmin report summary",
    "fsadmin report servers",
    "fsadmin report capacity",
    "fsadmin report cache",
    "fsadmin report metrics",
];
const HOST_FILES: [&str; 4] = ["/proc/version", "/proc/loadavg", "/proc/meminfo", "/proc/self/limits"];
const REPORT_TIMEOUT: Duration = Duration::from_secs(60);
const LOG_TAIL_BYTES: u64 = 8 << 20;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs collectInfo info && tar czf info.tar.gz info\n\nCollects the cluster's reports, and this host's settings and logs. It also works while the cluster is down. Secrets are removed, but the names of hosts, users, buckets and files remain."
)]
pub struct Args {
    /// The directory to create
    #[arg(value_name = "DIR", default_value = "goosefs-info")]
    output: PathBuf,
    /// Also collect the logs in this directory; may be repeated
    #[arg(long, value_name = "DIR")]
    log_dir: Vec<PathBuf>,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let settings = &context.settings;
    let output = args.output.display();
    let redactor = Redactor::new(settings);
    let logs = find_logs(args, settings)?;
    DirBuilder::new().mode(0o700).create(&args.output).with_context(|| format!("cannot create {output}"))?;
    let save = |name: &str, text: io::Result<String>| {
        let text = text.unwrap_or_else(|error| {
            eprintln!("goosefs: cannot collect {name}: {error}");
            format!("Not collected: {error}\n")
        });
        fs::write(args.output.join(name), redactor.redact(&text)).with_context(|| format!("cannot write in {output}"))
    };
    save("settings.txt", Ok(describe_settings(settings)))?;
    save("host.txt", HOST_FILES.iter().map(fs::read_to_string).collect())?;
    for (number, log) in logs.iter().enumerate() {
        save(&format!("log-{number}-{}", log.file_name().unwrap_or_default().display()), read_tail(log))?;
    }
    let reports = join_all(REPORTS.map(|command| run_report(command, settings.flags()))).await;
    for (command, report) in REPORTS.iter().zip(reports) {
        save(&format!("{}.txt", command.replace(' ', "-")), report)?;
    }
    println!("Wrote {} reports, the settings and {} log(s) to {output}", REPORTS.len(), logs.len());
    if logs.is_empty() {
        eprintln!("goosefs: this host has no log files; save the servers' output as DIR/NAME.log, and pass --log-dir");
    }
    Ok(ExitCode::SUCCESS)
}

fn describe_settings(settings: &Settings) -> String {
    let lines = settings.shown().into_iter().map(|(key, value, source)| {
        format!("{key}={} ({source})\n", if redact::may_be_secret(&key) { HIDDEN } else { &value })
    });
    lines.collect()
}

/// Runs a command of this program, and returns its output even if it fails.
async fn run_report(command: &str, flags: &[(String, String)]) -> io::Result<String> {
    let mut child = tokio::process::Command::new(std::env::current_exe()?);
    child.args(flags.iter().map(|(key, value)| format!("-D{key}={value}"))).args(command.split(' '));
    // The debug logs of libraries may show requests with their credentials.
    child.env_remove("RUST_LOG").stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(REPORT_TIMEOUT, child.output()).await??;
    let text = [output.stdout, output.stderr].concat();
    Ok(format!("$ goosefs {command}\n{}{}\n", String::from_utf8_lossy(&text), output.status))
}

/// Finds the logs of servers and mounts. Leaves out the audit log, and links, which could lead to a key file.
fn find_logs(args: &Args, settings: &Settings) -> anyhow::Result<BTreeSet<PathBuf>> {
    let usual = ["goosefs.work.dir", "goosefs.home"].map(|key| settings.path(key).join("logs"));
    let usual = usual.into_iter().chain(settings.absolute_path_if_set("goosefs.logs.dir"));
    let mut logs = BTreeSet::new();
    for directory in usual.filter(|directory| directory.read_dir().is_ok()).chain(args.log_dir.iter().cloned()) {
        let entries = directory.canonicalize().and_then(fs::read_dir);
        for entry in entries.with_context(|| format!("cannot list {}", directory.display()))? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            if entry.file_type()?.is_file() && name.ends_with(".log") && !name.contains("audit") {
                logs.insert(entry.path());
            }
        }
    }
    Ok(logs)
}

fn read_tail(path: &Path) -> io::Result<String> {
    let mut file = File::open(path)?;
    let start = file.metadata()?.len().saturating_sub(LOG_TAIL_BYTES);
    file.seek(SeekFrom::Start(start))?;
    let mut tail = BufReader::new(file.take(LOG_TAIL_BYTES));
    if start > 0 {
        // A secret in a partial line might not be recognised.
        tail.skip_until(b'\n')?;
    }
    let mut bytes = Vec::new();
    tail.read_to_end(&mut bytes)?;
    Ok(format!("==> {} <==\n{}", path.display(), String::from_utf8_lossy(&bytes)))
}
