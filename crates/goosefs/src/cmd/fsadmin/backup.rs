//! `goosefs fsadmin backup`

use crate::cmd::{CommandResult, Context};
use crate::{output, progress};
use serde_json::json;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs fsadmin backup\n  goosefs fsadmin backup /mnt/backups --local\n\nRestore with `goosefs formatMaster --from-backup FILE`; see docs/operate/backup.md. Ctrl-C cancels the backup."
)]
pub struct Args {
    /// Directory in the root under store, or on the leader's machine with --local
    #[arg(value_name = "DIR", required_if_eq("local", "true"))]
    directory: Option<String>,
    /// Write to the leader's local disk
    #[arg(long)]
    local: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let fs = context.connect().await?;
    let bar = progress::byte_counter("backup");
    let outcome = fs.backup(args.directory.as_deref(), args.local, |bytes| bar.set_position(bytes)).await;
    bar.finish_and_clear();
    let backup = outcome?;
    if args.json {
        println!(
            "{}",
            json!({
                "host": backup.host,
                "place": backup.place,
                "records": backup.records,
                "bytes": backup.bytes,
                "journal_index": backup.index,
            })
        );
        return Ok(ExitCode::SUCCESS);
    }
    println!("Backup host    {}", backup.host);
    println!("Backup         {}", backup.place);
    println!("Records        {}", backup.records);
    println!("Size           {}", output::size(backup.bytes));
    println!("Journal index  {}", backup.index);
    Ok(ExitCode::SUCCESS)
}
