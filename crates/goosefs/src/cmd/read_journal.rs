//! `goosefs readJournal`

use super::CommandResult;
use crate::settings::{Settings, roles};
use anyhow::bail;
use master::JournalFilter;
use serde_json::ser::Formatter;
use std::io::{self, BufWriter, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Each line is one JSON object: index, term, wall and age (ms), who, operation, ids, op. An index that \
                        appears again replaces the earlier entries from that index on. Secrets are omitted.\n\n\
                        Examples:\n  goosefs readJournal | tail -n 20\n  \
                        goosefs readJournal --from 1000 --to 1999 /backup/journal"
)]
pub struct Args {
    /// Journal directory (default: goosefs.master.journal.folder)
    dir: Option<PathBuf>,
    /// First index to print
    #[arg(long, value_name = "INDEX", default_value_t = 1)]
    from: u64,
    /// Last index to print (default: the end of the journal)
    #[arg(long, value_name = "INDEX")]
    to: Option<u64>,
    /// Also print a line for each batch: its number, term, vote, commit index and sync position
    #[arg(long)]
    batches: bool,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    let dir = args.dir.clone().map_or_else(|| roles::journal_dir(settings), Ok)?;
    let last = args.to.unwrap_or(u64::MAX);
    if args.from > last {
        bail!("--from {} is greater than --to {last}; correct the range", args.from);
    }
    let filter = JournalFilter { indexes: args.from..=last, batches: args.batches };
    let mut out = BufWriter::new(crate::streams::stdout());
    let mut write_error = None;
    let read = master::read_journal(&dir, &filter, |line| {
        let json = serde::Serialize::serialize(&line, &mut serde_json::Serializer::with_formatter(&mut out, HexIds));
        match json.map_err(io::Error::from).and_then(|()| out.write_all(b"\n")) {
            Ok(()) => ControlFlow::Continue(()),
            Err(error) => {
                write_error = Some(error);
                ControlFlow::Break(())
            }
        }
    });
    if let Some(error) = write_error {
        return Err(error.into());
    }
    // Print the entries read so far even if the journal is corrupt after them.
    out.flush()?;
    if let Some(note) = read? {
        eprintln!("goosefs: {note}");
    }
    Ok(ExitCode::SUCCESS)
}

/// A compact JSON formatter that writes 128-bit ids as 32 hexadecimal digits, the form in which they are displayed
/// elsewhere.
struct HexIds;

impl Formatter for HexIds {
    fn write_u128<W: ?Sized + Write>(&mut self, out: &mut W, value: u128) -> io::Result<()> {
        write!(out, "\"{value:032x}\"")
    }
}
