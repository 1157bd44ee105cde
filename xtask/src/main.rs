//! Development tasks called by `./x` and `.ci/run`, with one module per command in `cmd`. Not shipped.

mod bench;
mod bucket;
mod cmd;
mod machine;
mod previous_release;
mod python;
mod suite;
mod tree;

/// As in the program: what a bench says of clients depends on how memory is given to what they read.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

use clap::{Parser, Subcommand};
use std::process::ExitCode;

/// Development tasks for the GooseFS repository
#[derive(Parser)]
#[command(name = "cargo xtask", bin_name = "cargo xtask")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    Bench(cmd::bench::Bench),
    #[command(hide = true)]
    BenchClient(bench::driver::BenchClient),
    BenchLong(cmd::bench_long::BenchLong),
    #[command(hide = true)]
    BenchProbe(bench::probe::BenchProbe),
    Demo(cmd::demo::Demo),
    Fuzz(cmd::fuzz::Fuzz),
    Lint(cmd::lint::Lint),
    Nightly(cmd::nightly::Nightly),
    Package(cmd::package::Package),
    #[command(hide = true)]
    RemoteStore(bench::script::RemoteStore),
    Sim(cmd::sim::Sim),
    Test(cmd::test::Test),
    Tidy(cmd::tidy::Tidy),
}

fn main() -> ExitCode {
    let outcome = match Cli::parse().command {
        Command::Bench(bench) => bench.run(),
        Command::BenchClient(client) => client.run(),
        Command::BenchLong(bench) => bench.run(),
        Command::BenchProbe(probe) => probe.run(),
        Command::Demo(demo) => demo.run(),
        Command::Fuzz(fuzz) => fuzz.run(),
        Command::Lint(lint) => lint.run(),
        Command::Nightly(nightly) => nightly.run(),
        Command::Package(package) => package.run(),
        Command::RemoteStore(store) => store.run(),
        Command::Sim(sim) => sim.run(),
        Command::Test(test) => test.run(),
        Command::Tidy(tidy) => tidy.run(),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error:#}");
            ExitCode::FAILURE
        }
    }
}

/// The names of all commands, for the check of documents.
fn command_names() -> Vec<String> {
    use clap::CommandFactory;
    Cli::command().get_subcommands().map(|command| command.get_name().to_owned()).collect()
}
