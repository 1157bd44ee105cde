//! The helper processes of the benchmark harness in `tests/python/bench`. Not shipped.

mod driver;
mod floor;
mod parts;
mod remote_store;
mod spark_demo;

use clap::Parser;
use parts::baseline;
use std::process::ExitCode;

/// The same allocator as in `goosefs`, because read rates depend on how buffers are allocated.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[derive(Parser)]
enum Command {
    Measure(parts::Measure),
    LoadGenerator(driver::BenchClient),
    Baseline(baseline::BaselineServer),
    RemoteStore(remote_store::RemoteStore),
    StaticServer(floor::StaticServer),
    MemoryMount(floor::MemoryMount),
    SparkDemo(spark_demo::SparkDemo),
}

fn main() -> ExitCode {
    xtask::exit_code(match Command::parse() {
        Command::Measure(row) => row.run(),
        Command::LoadGenerator(generator) => generator.run(),
        Command::Baseline(server) => server.run(),
        Command::RemoteStore(store) => store.run(),
        Command::StaticServer(server) => server.run(),
        Command::MemoryMount(mount) => mount.run(),
        Command::SparkDemo(demo) => demo.run(),
    })
}
