//! `goosefs table`

mod attach;
mod jobs;
mod ls;
mod selector;
mod stat;

use super::{CommandResult, Context};
use proto::admin::ListTablesRequest;
use std::io::Write;
use std::process::ExitCode;

#[derive(clap::Subcommand, Debug)]
pub enum Command {
    /// Attach a database of a Hive metastore or an Iceberg REST catalog
    #[command(after_help = "Example:\n  goosefs table attachdb hive thrift://metastore:9083 sales")]
    Attachdb(attach::Args),
    /// Detach a database and stop following its tables
    #[command(after_help = "Example:\n  goosefs table detachdb sales")]
    Detachdb {
        /// An attached database
        db: String,
    },
    /// List databases and followed tables, a database's tables, or a table's partitions
    #[command(after_help = "Example:\n  goosefs table ls sales orders --latest 7")]
    Ls(ls::Args),
    /// Check a database's tables, and update the followed ones now
    #[command(after_help = "Example:\n  goosefs table sync sales")]
    Sync {
        /// An attached database
        db: String,
    },
    /// Load a table or some of its partitions into the cache
    #[command(after_help = "Examples:\n  goosefs table load sales orders -p 'day>=2026-12-01'\n  \
                            goosefs table load /lake/events --follow --latest 7 --pin")]
    Load(jobs::LoadArgs),
    /// Drop a table or some of its partitions from the cache
    #[command(after_help = "Example:\n  goosefs table free sales orders -p 'day<2026-12-01'")]
    Free(jobs::FreeArgs),
    /// Show the cached share of each partition
    #[command(after_help = "Example:\n  goosefs table stat sales orders")]
    Stat(stat::Args),
    /// Stop following a table, and release its pins
    #[command(after_help = "Example:\n  goosefs table unfollow sales orders")]
    Unfollow(selector::Name),
}

impl Command {
    pub async fn run(self, context: &Context) -> CommandResult {
        let fs = context.connect().await?;
        match self {
            Command::Attachdb(args) => attach::run(args, &fs).await,
            Command::Detachdb { db } => {
                fs.detach_database(&db).await?;
                print(&format_line!("Database {db} detached"))
            }
            Command::Ls(args) => ls::run(args, &fs).await,
            Command::Sync { db } => {
                let tables = fs.tables(ListTablesRequest { database: db, sync: true }).await?;
                crate::streams::stdout().write_all(ls::table_columns(&tables).as_bytes())?;
                Ok(ExitCode::from(u8::from(tables.iter().any(|table| !table.problem.is_empty()))))
            }
            Command::Load(args) => jobs::load(args, &fs).await,
            Command::Free(args) => jobs::free(args, &fs).await,
            Command::Stat(args) => stat::run(args, &fs).await,
            Command::Unfollow(name) => {
                fs.unfollow_table(name.select(selector::Partitions::default())).await?;
                print("The table is no longer followed\n")
            }
        }
    }
}

fn print(text: &str) -> CommandResult {
    crate::streams::stdout().write_all(text.as_bytes())?;
    Ok(ExitCode::SUCCESS)
}

fn row(cells: &[&str]) -> Vec<String> {
    cells.iter().map(|cell| (*cell).to_owned()).collect()
}
