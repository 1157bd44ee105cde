//! `goosefs ns cacheRestrict` and `cacheRestrictList`: set and list the paths that each namespace may cache.
//!
//! A namespace with no listed paths is unrestricted.

use super::ls::display_name;
use crate::cmd::{CommandResult, Context};
use crate::output;
use crate::settings::text_file;
use anyhow::Context as _;
use client::Namespace;
use serde_json::json;
use std::path::PathBuf;
use std::process::ExitCode;
use types::GfsPath;

#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  goosefs ns cacheRestrict -apply hot.txt\n\n\
        The file lists one path per line, such as /lake/tables/hot. Blank lines and lines starting with\n\
        # are ignored. Each namespace in the file then caches only data at or below its listed paths.\n\
        This replaces its previous restriction; the line /lake makes that whole namespace cacheable\n\
        again. Other namespaces are unchanged. Data that is already cached stays until it is evicted;\n\
        see goosefs fs free.")]
pub struct Args {
    /// File of up to 16 MiB that lists the cacheable paths
    #[arg(long, value_name = "FILE")]
    apply: PathBuf,
}

#[derive(clap::Args, Debug)]
#[command(
    after_help = "Example:\n  goosefs ns cacheRestrictList -all\n\nPrints:\n  namespace  cached\n  lake       /lake/tables/hot\n  sea        all"
)]
pub struct ListArgs {
    /// Include unrestricted namespaces
    #[arg(long)]
    all: bool,
    /// Print one JSON document per line
    #[arg(long)]
    json: bool,
}

pub async fn run(args: &Args, context: &Context) -> CommandResult {
    let file = args.apply.display();
    let text =
        text_file::read(&args.apply, text_file::LIST_BYTES_MAX).with_context(|| format!("cannot read {file}"))?;
    let paths = parse(&text).with_context(|| format!("cannot use {file}"))?;
    anyhow::ensure!(!paths.is_empty(), "{file} lists no paths; to cache a whole namespace, list its mount point");
    context.connect().await?.restrict_cache(&paths).await?;
    println!("{} paths of {file} applied", paths.len());
    Ok(ExitCode::SUCCESS)
}

fn parse(text: &str) -> anyhow::Result<Vec<GfsPath>> {
    let lines = text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    lines.map(|(line, number)| GfsPath::parse(line).with_context(|| format!("line {number}"))).collect()
}

pub async fn run_list(args: &ListArgs, context: &Context) -> CommandResult {
    let mut namespaces = context.connect().await?.namespaces().await?;
    namespaces.retain(|namespace| args.all || !namespace.cached_paths.is_empty());
    namespaces.sort_by(|a, b| a.name.cmp(&b.name));
    if args.json {
        namespaces.iter().for_each(|namespace| {
            println!("{}", json!({ "name": display_name(namespace), "cachedPaths": namespace.cached_paths }))
        });
    } else {
        print!("{}", format_text(&namespaces));
    }
    Ok(ExitCode::SUCCESS)
}

fn format_text(namespaces: &[Namespace]) -> String {
    let mut rows = vec![["namespace", "cached"].map(str::to_owned).to_vec()];
    for namespace in namespaces {
        let row = |cached: &str| vec![display_name(namespace).to_owned(), cached.to_owned()];
        rows.extend(namespace.cached_paths.iter().map(|path| row(path)));
        if namespace.cached_paths.is_empty() {
            rows.push(row("all"));
        }
    }
    output::columns(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_list_ignores_comments_and_rejects_relative_paths() {
        let paths = parse("# hot\n/lake/a\n\n  /lake/b/  \n").expect("two paths");
        assert_eq!(paths.iter().map(GfsPath::as_str).collect::<Vec<_>>(), ["/lake/a", "/lake/b"]);
        let error = parse("/lake/a\nlake/b").expect_err("a relative path is rejected");
        assert!(format!("{error:#}").starts_with("line 2: "), "{error:#}");
    }
}
