//! Development tasks called by `./x` and `.ci/run`, with one module per command in `cmd`. Not shipped.
//!
//! The public modules are shared with the benchmarks.

mod cmd;
pub mod machine;
pub mod previous_release;
pub mod python;
mod shards;
mod side_build;
pub mod suite;
pub mod tree;

use anyhow::Result;
use clap::{CommandFactory, Parser};
use std::process::ExitCode;

/// Development tasks for the GooseFS repository
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
enum Command {
    Fuzz(cmd::fuzz::Fuzz),
    Lint(cmd::lint::Lint),
    Nightly(cmd::nightly::Nightly),
    Package(cmd::package::Package),
    #[command(subcommand)]
    Prepare(cmd::prepare::Prepare),
    Sim(cmd::sim::Sim),
    Test(cmd::test::Test),
    Tidy(cmd::tidy::Tidy),
}

/// Runs the task that the process's arguments name.
pub fn run() -> Result<()> {
    match Command::parse() {
        Command::Fuzz(fuzz) => fuzz.run(),
        Command::Lint(lint) => lint.run(),
        Command::Nightly(nightly) => nightly.run(),
        Command::Package(package) => package.run(),
        Command::Prepare(prepare) => prepare.run(),
        Command::Sim(sim) => sim.run(),
        Command::Test(test) => test.run(),
        Command::Tidy(tidy) => tidy.run(),
    }
}

/// Prints the error of a task, if any, and returns the process's exit code.
pub fn exit_code(outcome: Result<()>) -> ExitCode {
    let Err(error) = outcome else { return ExitCode::SUCCESS };
    eprintln!("{error:#}");
    ExitCode::FAILURE
}

/// Returns the names of all commands, so that tidy can check the commands that documents mention.
fn command_names() -> Vec<String> {
    Command::command().get_subcommands().map(|command| command.get_name().to_owned()).collect()
}
