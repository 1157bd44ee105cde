//! The benchmarks behind `./x bench`, and the helper processes that they start. Not shipped.

mod bucket;
mod command;
mod parts;
mod report;
mod selection;

use clap::Parser;
use parts::{baseline, driver, script};
use std::process::ExitCode;

/// The same allocator as in `goosefs`, because read rates depend on how buffers are allocated.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
#[command(bin_name = "./x")]
enum Command {
    Bench(command::Bench),
    #[command(hide = true)]
    LoadGenerator(driver::BenchClient),
    #[command(hide = true)]
    Baseline(baseline::BaselineServer),
    #[command(hide = true)]
    RemoteStore(script::RemoteStore),
    #[command(hide = true)]
    SparkDemo(script::SparkDemo),
}

fn main() -> ExitCode {
    xtask::exit_code(match Command::parse() {
        Command::Bench(bench) => bench.run(),
        Command::LoadGenerator(generator) => generator.run(),
        Command::Baseline(server) => server.run(),
        Command::RemoteStore(store) => store.run(),
        Command::SparkDemo(demo) => demo.run(),
    })
}
