//! The `goosefs` binary: all servers and commands.
//!
//! Handles flags, settings, output formats, exit codes and log files. The file system logic is in `master`, `worker`
//! and `client`.

// The macros apply only to the modules that follow.
#[macro_use]
mod streams;

mod allocator;
mod cmd;
mod logging;
mod output;
mod progress;
mod secrets;
mod settings;

use clap::Parser;
use std::process::ExitCode;

/// The exit code for invalid command-line arguments.
const EXIT_USAGE: u8 = 2;

fn main() -> ExitCode {
    allocator::configure();
    let cli = match cmd::Cli::try_parse_from(cmd::normalize_arguments(std::env::args_os())) {
        Ok(cli) => cli,
        Err(error) => {
            if let Some(explanation) = cmd::equivalents::explain(&error) {
                eprintln!("goosefs: {explanation}");
                return ExitCode::from(EXIT_USAGE);
            }
            let message = error.to_string();
            if secrets::hide(&message) != message {
                eprint!("{message}");
                return ExitCode::from(EXIT_USAGE);
            }
            // clap also returns `--help` and `--version` as errors, which are not failures. A failure to print cannot
            // be reported anywhere.
            let _ = error.print();
            return if error.use_stderr() { ExitCode::from(EXIT_USAGE) } else { ExitCode::SUCCESS };
        }
    };
    exit_code(cli.run())
}

/// Converts a command's result to an exit code, printing the error if it failed.
fn exit_code(result: cmd::CommandResult) -> ExitCode {
    match result {
        Ok(code) => match streams::output_error() {
            Some(error) => {
                eprintln!("goosefs: cannot write to standard output: {error}");
                ExitCode::FAILURE
            }
            None => code,
        },
        Err(error) if is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("goosefs: {}", types::sentence(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

/// Returns whether the error means that the reader of the output closed the pipe, as `head` does.
fn is_broken_pipe(error: &anyhow::Error) -> bool {
    let io = error.chain().filter_map(|cause| cause.downcast_ref::<std::io::Error>());
    io.into_iter().any(|io| io.kind() == std::io::ErrorKind::BrokenPipe)
}
