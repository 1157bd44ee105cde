//! Printing that survives a full or closed standard output or standard error.
//!
//! The standard macros panic then, which would end a server, or a command in the middle of its work. The macros here
//! replace them throughout this crate. A command fails at its end if its output was lost.

use std::fmt::Arguments;
use std::io::{self, Write};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// The first failure to write standard output.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();
static IS_OUTPUT_OPTIONAL: AtomicBool = AtomicBool::new(false);

macro_rules! print {
    ($($argument:tt)*) => { $crate::streams::write_output(format_args!($($argument)*)) };
}

macro_rules! println {
    () => { print!("\n") };
    ($($argument:tt)*) => { print!("{}\n", format_args!($($argument)*)) };
}

macro_rules! eprint {
    ($($argument:tt)*) => { $crate::streams::write_error(format_args!($($argument)*)) };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { eprint!("{}\n", format_args!($($argument)*)) };
}

pub fn write_output(text: Arguments<'_>) {
    if let Err(error) = io::stdout().write_fmt(text) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

pub fn write_error(text: Arguments<'_>) {
    // There is no other place to report a failure.
    io::stderr().write_fmt(text).ok();
}

/// Keeps lost output from changing the exit status. A server's output is only a notice.
pub fn make_output_optional() {
    IS_OUTPUT_OPTIONAL.store(true, Relaxed);
}

/// Returns the reason why the command's output is incomplete, unless its reader has stopped reading, as `head` does.
pub fn output_error() -> Option<&'static io::Error> {
    let is_required = !IS_OUTPUT_OPTIONAL.load(Relaxed);
    OUTPUT_ERROR.get().filter(|error| is_required && error.kind() != io::ErrorKind::BrokenPipe)
}
