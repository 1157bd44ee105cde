//! `goosefs limit ls`

use crate::cmd::{CommandResult, Context};
use crate::output::columns;
use proto::admin::LimitRow;
use proto::convert::limit::scope_name;
use serde_json::{Value, json};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs limit ls\n\n\
        Only superusers see other users, and namespaces that they cannot enter.")]
pub struct Args {
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let rows = context.connect().await?.limits().await?;
    if args.json {
        println!("{}", Value::Array(rows.iter().map(to_json).collect()));
    } else {
        let mut table = vec![["SCOPE", "NAME", "KIND", "USED", "LIMIT"].map(str::to_owned).to_vec()];
        table.extend(rows.iter().map(cells));
        print!("{}", columns(&table));
    }
    Ok(ExitCode::SUCCESS)
}

fn to_json(row: &LimitRow) -> Value {
    json!({"scope": scope_name(row.scope()), "name": row.name, "kind": row.limit, "used": row.used, "limit": row.value})
}

fn cells(row: &LimitRow) -> Vec<String> {
    let amount = |value: u64| match row.limit.as_str() {
        "unevictable" => types::size(value),
        "bandwidth" | "store-bandwidth" => format!("{}/s", types::size(value)),
        "requests" | "store-requests" => format!("{value}/s"),
        _ => value.to_string(),
    };
    vec![
        scope_name(row.scope()).to_owned(),
        if row.name.is_empty() { "-".to_owned() } else { row.name.clone() },
        row.limit.clone(),
        row.used.map_or_else(|| "-".to_owned(), amount),
        row.value.map_or_else(|| "none".to_owned(), amount),
    ]
}
