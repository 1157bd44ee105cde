//! Names the equivalent of a command that only Tencent's GooseFS has, or of a flag that only another mount tool has.

use clap::error::{ContextKind, ContextValue};

/// Returns the explanation for a usage error that is caused by such a command or flag.
pub fn explain(error: &clap::Error) -> Option<String> {
    explain_command(error).or_else(|| explain_mount_flag(error))
}

fn explain_mount_flag(error: &clap::Error) -> Option<String> {
    let is_of_mount = error.get(ContextKind::Usage)?.to_string().contains("goosefs mount ");
    let flag = error.get(ContextKind::InvalidArg).filter(|_| is_of_mount)?.to_string();
    let name = flag.strip_prefix("--")?;
    Some(format!("a mount has no option {name}; {}", super::mount::flags::equivalent(name)?))
}

fn explain_command(error: &clap::Error) -> Option<String> {
    let Some(ContextValue::String(command)) = error.get(ContextKind::InvalidSubcommand) else { return None };
    let advice = match command.as_str() {
        "logLevel" => "start the server with the variable RUST_LOG, such as RUST_LOG=info,worker=debug",
        "copyDir" => "copy the directory to each host with rsync or scp; all hosts can share one site file",
        "collectLogs" => "run `goosefs collectInfo` on each host",
        "runTest" => "use `goosefs runTests`",
        "runUfsIOTest" | "runHdfsMountTests" => "test a store with `goosefs runUfsTests --path URI`",
        "runHmsTest" => "`goosefs table attachdb` contacts the metastore, and lists its tables",
        "runJournalCrashTest" => "`goosefs fsck` checks the journal of a stopped master",
        "upgradeJournal" => "masters read the journals of earlier releases; see docs/operate/upgrades.md",
        "bootstrapConf" => "put goosefs.master.hostname=HOST in goosefs-site.properties; see docs/start/cluster.md",
        "killAll" => "stop each server with systemctl, or send it SIGTERM",
        "clearCache" => "`goosefs fs free PATH` evicts files, and `sysctl vm.drop_caches=3` empties the page cache",
        "docGen" => "use `goosefs docs settings` or `goosefs docs cli`",
        "extensions" | "runClass" => "no Java code is loaded; `goosefs ns create --help` lists the built-in stores",
        _ => return None,
    };
    Some(format!("there is no command {command}; {advice}"))
}
