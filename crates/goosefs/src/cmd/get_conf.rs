//! `goosefs getConf`

use super::CommandResult;
use crate::settings::{Settings, Source, roles};
use serde_json::{Map, Value, json};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Examples:\n  goosefs getConf\n  goosefs getConf goosefs.master.rpc.port\n  goosefs getConf --source --json"
)]
pub struct Args {
    /// Print only the value of this setting
    key: Option<String>,
    /// Show the source of each value
    #[arg(long)]
    source: bool,
    /// Print one JSON document
    #[arg(long)]
    json: bool,
}

pub fn run(args: &Args, settings: &Settings) -> CommandResult {
    let settings = &roles::effective(settings);
    let not_applied = settings.not_applied().into_iter();
    let not_applied = not_applied.filter(|(key, _)| args.key.as_deref().is_none_or(|wanted| wanted == *key));
    for warning in settings.warnings().into_iter().chain(not_applied.map(|(_, warning)| warning)) {
        eprintln!("goosefs: {warning}");
    }
    let rows = match &args.key {
        Some(key) => {
            settings.text(key)?;
            vec![(key.clone(), settings.shown_text(key), settings.source(key))]
        }
        None => settings.shown(),
    };
    print!("{}", format_rows(args, &rows));
    Ok(ExitCode::SUCCESS)
}

fn format_rows(args: &Args, rows: &[(String, String, Source)]) -> String {
    if args.json {
        let entry = |value: &String, source: &Source| match args.source {
            true => json!({ "value": value, "source": source.to_string() }),
            false => json!(value),
        };
        let document: Map<String, Value> =
            rows.iter().map(|(key, v, source)| (key.clone(), entry(v, source))).collect();
        return format!("{:#}\n", Value::Object(document));
    }
    let line = |(key, value, source): &(String, String, Source)| {
        let key = if args.key.is_some() { String::new() } else { format!("{key}=") };
        let source = if args.source { format!(" ({source})") } else { String::new() };
        format!("{key}{value}{source}\n")
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_names_are_printed_only_when_listing_all_keys() {
        let rows = [("k".to_owned(), "v".to_owned(), Source::Flag)];
        let args = |key: Option<&str>, source, json| Args { key: key.map(str::to_owned), source, json };
        assert_eq!(format_rows(&args(Some("k"), false, false), &rows), "v\n");
        assert_eq!(format_rows(&args(None, false, false), &rows), "k=v\n");
        assert_eq!(format_rows(&args(None, true, false), &rows), "k=v (-D)\n");
        assert_eq!(format_rows(&args(None, false, true), &rows), "{\n  \"k\": \"v\"\n}\n");
    }
}
