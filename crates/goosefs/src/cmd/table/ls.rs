//! `goosefs table ls`

use super::selector::{Name, Partitions};
use super::{print, row, stat};
use crate::cmd::CommandResult;
use crate::output::columns;
use client::FileSystem;
use proto::admin::{DescribeTableRequest, FollowedTable, ListDatabasesResponse, ListTablesRequest, TableSummary};
use serde_json::{Value, json};

#[derive(clap::Args, Debug)]
pub struct Args {
    /// An attached database, or the path or URI of an Iceberg or Delta table
    #[arg(value_name = "DB|PATH")]
    db: Option<String>,
    /// A table of the database
    table: Option<String>,
    #[command(flatten)]
    partitions: Partitions,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub async fn run(args: Args, fs: &FileSystem) -> CommandResult {
    let show = |document: Value, text: String| print(&if args.json { format!("{document}\n") } else { text });
    let Some(db) = args.db else {
        let list = fs.databases().await?;
        return show(overview_json(&list), overview_columns(&list));
    };
    if args.table.is_none() && !db.contains('/') {
        let tables = fs.tables(ListTablesRequest { database: db, sync: false }).await?;
        return show(tables.iter().map(table_json).collect(), table_columns(&tables));
    }
    let selector = Some(Name { db, table: args.table }.select(args.partitions));
    let table = fs.describe_table(DescribeTableRequest { selector, measure: false }).await?;
    let names: Vec<&str> = table.partitions.iter().map(|partition| partition.name.as_str()).collect();
    let lines: Vec<String> = names.iter().map(|name| crate::streams::one_line(name.to_string())).collect();
    show(stat::document(&table, json!(names)), format!("{}\n{}\n", stat::heading(&table), lines.join("\n")))
}

pub fn table_columns(tables: &[TableSummary]) -> String {
    let mut rows = vec![row(&["table", "format", "path", "problem"])];
    rows.extend(tables.iter().map(|table| row(&[&table.name, &table.format, &table.path, &table.problem])));
    columns(&rows)
}

pub fn table_json(table: &TableSummary) -> Value {
    json!({ "name": table.name, "format": table.format, "path": table.path, "problem": table.problem })
}

fn overview_columns(list: &ListDatabasesResponse) -> String {
    let mut databases = vec![row(&["database", "type", "source", "uri"])];
    databases.extend(list.databases.iter().map(|it| row(&[&it.name, &it.kind, &it.database, &it.address])));
    if list.followed.is_empty() {
        return columns(&databases);
    }
    let mut rules = vec![row(&["followed", "partitions", "user", "pin", "state", "problem"])];
    for rule in &list.followed {
        rules.push(row(&[&rule.table, &rule.selection, &rule.user, &rule.pin.to_string(), state(rule), &rule.problem]));
    }
    format!("{}\n{}", columns(&databases), columns(&rules))
}

fn overview_json(list: &ListDatabasesResponse) -> Value {
    let databases = list.databases.iter().map(|database| {
        json!({ "name": database.name, "type": database.kind, "source": database.database, "uri": database.address })
    });
    let followed = list.followed.iter().map(|rule| {
        json!({
            "table": rule.table, "partitions": rule.selection, "user": rule.user, "pin": rule.pin,
            "state": state(rule), "checkTimeMs": rule.checked_unix_ms, "job": rule.job, "problem": rule.problem,
        })
    });
    json!({ "databases": databases.collect::<Value>(), "followed": followed.collect::<Value>() })
}

fn state(rule: &FollowedTable) -> &'static str {
    match rule.checked_unix_ms {
        _ if !rule.problem.is_empty() => "FAILING",
        None => "LOADING",
        Some(_) => "FOLLOWING",
    }
}
