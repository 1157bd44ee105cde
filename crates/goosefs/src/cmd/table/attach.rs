//! `goosefs table attachdb`

use super::{ls, print};
use crate::cmd::ns::secret_file::{self, SecretFile};
use crate::cmd::{CommandResult, parse_key_value};
use client::FileSystem;
use proto::admin::{AttachDatabaseRequest, AttachedDatabase};

#[derive(clap::Args, Debug)]
pub struct Args {
    /// hive, or iceberg for a REST catalog
    #[arg(value_name = "TYPE")]
    kind: String,
    /// The catalog's address, which every master must be able to reach
    uri: String,
    /// The database or Iceberg namespace in the catalog
    database: String,
    /// Attach the database under another name
    #[arg(long, value_name = "NAME")]
    db: Option<String>,
    /// An option of a REST catalog, such as warehouse=main; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = parse_key_value)]
    option: Vec<(String, String)>,
    #[arg(long, value_name = "PATH", value_parser = secret_file::read, help = secret_file::HELP)]
    secret_file: Option<SecretFile>,
    /// Attach the database even if some tables cannot be loaded
    #[arg(long)]
    ignore_sync_errors: bool,
}

pub async fn run(args: Args, fs: &FileSystem) -> CommandResult {
    let name = args.db.unwrap_or_else(|| args.database.clone());
    let secrets = args.secret_file.unwrap_or_default().0.into_iter();
    let secrets = secrets.map(|(key, secret)| (key, secret.expose_str().unwrap_or_default().to_owned()));
    let database = AttachedDatabase { name: name.clone(), kind: args.kind, address: args.uri, database: args.database };
    let request = AttachDatabaseRequest {
        operation: None,
        database: Some(database),
        options: secrets.chain(args.option).collect(),
        ignore_problems: args.ignore_sync_errors,
    };
    let tables = fs.attach_database(request).await?;
    print(&(format_line!("Database {name} attached") + &ls::table_columns(&tables)))
}
