//! `goosefs docs`: generates the CLI and settings references, and the man pages.

use super::{Cli, CommandResult};
use crate::settings;
use anyhow::Context;
use clap::builder::Resettable;
use clap::{CommandFactory, Subcommand};
use clap_mangen::roff::{Roff, roman};
use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

#[derive(clap::Args, Debug)]
pub struct Args {
    #[command(subcommand)]
    document: Document,
}

#[derive(Subcommand, Debug)]
enum Document {
    /// Print the reference of the settings
    Settings,
    /// Print the reference of the commands
    Cli,
    /// Write a man page for each command
    Man {
        /// The directory for the pages, which is created if necessary
        #[arg(value_name = "DIR")]
        directory: PathBuf,
    },
}

pub fn run(args: &Args) -> CommandResult {
    match &args.document {
        Document::Settings => print!("{}", settings::markdown()),
        Document::Cli => print!("{}", cli_reference()),
        Document::Man { directory } => {
            let mut root = Cli::command().disable_help_subcommand(true);
            // This gives each subcommand the name of its page, such as `goosefs-fs-ls`.
            root.build();
            std::fs::create_dir_all(directory)
                .and_then(|()| write_man_pages(&root, directory))
                .with_context(|| format!("cannot write the man pages to {}", directory.display()))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Writes the man pages of `command` and of each visible command below it.
fn write_man_pages(command: &clap::Command, directory: &Path) -> std::io::Result<()> {
    let source = concat!("GooseFS ", env!("CARGO_PKG_VERSION"));
    // The generator's own synopsis omits the values of options, and it would reflow the examples and tables of the notes.
    let usage = command.clone().render_usage().to_string();
    let synopsis = usage.trim_start_matches("Usage: ").to_owned();
    let without_notes = command.clone().override_usage(synopsis).after_help(Resettable::Reset);
    let page = clap_mangen::Man::new(without_notes).source(source).manual("GooseFS Manual");
    let mut file = File::create(directory.join(page.get_filename()))?;
    page.render(&mut file)?;
    if let Some(notes) = command.get_after_help() {
        notes_section(&notes.to_string()).to_writer(&mut file)?;
    }
    for sub in command.get_subcommands().filter(|sub| !sub.is_hide_set()) {
        write_man_pages(sub, directory)?;
    }
    Ok(())
}

/// Formats the text at the end of a command's help. Indented lines are examples or tables, which keep their layout.
fn notes_section(notes: &str) -> Roff {
    let mut section = Roff::new();
    section.control("SH", ["NOTES"]);
    for line in notes.lines() {
        if line.is_empty() {
            section.control("PP", []);
        } else if line.starts_with(' ') {
            section.control("nf", []).text([roman(line)]).control("fi", []);
        } else {
            section.text([roman(line)]);
        }
    }
    section
}

/// Returns the full text of `docs/reference/cli.md`.
fn cli_reference() -> String {
    let mut out = String::from(include_str!("docs/cli_head.md"));
    let mut root = Cli::command().term_width(100);
    root.build();
    write_sections(&mut out, &mut root);
    out
}

/// Appends a section with the help text of each visible leaf command below `command`.
fn write_sections(out: &mut String, command: &mut clap::Command) {
    for sub in command.get_subcommands_mut().filter(|sub| !sub.is_hide_set() && sub.get_name() != "help") {
        if sub.has_subcommands() {
            write_sections(out, sub);
        } else {
            let name = sub.get_bin_name().unwrap_or_default().to_owned();
            let help = sub.render_help().to_string();
            let help: Vec<&str> = help.lines().map(str::trim_end).collect();
            write!(out, "\n## {name}\n\n```text\n{}\n```\n", help.join("\n").trim_end())
                .expect("writing to a String cannot fail");
        }
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn cli_reference_is_up_to_date() {
        let file = "../../docs/reference/cli.md";
        let committed = std::fs::read_to_string(file).unwrap_or_default();
        assert!(committed == super::cli_reference(), "run: cargo run -p goosefs -- docs cli > docs/reference/cli.md");
    }
}
