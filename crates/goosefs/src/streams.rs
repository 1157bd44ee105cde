//! Printing that survives a full or closed standard output or standard error, and keeps names from controlling a terminal.
//!
//! The standard macros panic then, which would end a server, or a command in the middle of its work. The macros here
//! replace them throughout this crate. A command fails at its end if its output was lost.

use std::fmt::Arguments;
use std::io::{self, IsTerminal, Stdout, Write};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{LazyLock, OnceLock};

/// The first failure to write standard output.
static OUTPUT_ERROR: OnceLock<io::Error> = OnceLock::new();
static IS_OUTPUT_OPTIONAL: AtomicBool = AtomicBool::new(false);
static IS_OUTPUT_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());

macro_rules! print {
    ($($argument:tt)*) => { $crate::streams::write_output(format_args!($($argument)*)) };
}

/// Prints one line, as [`format_line`] formats it. Text of several lines needs `print`.
macro_rules! println {
    () => { print!("\n") };
    ($($argument:tt)*) => { print!("{}", format_line!($($argument)*)) };
}

/// Formats one line of the standard output, with its line break. See [`one_line`].
macro_rules! format_line {
    ($($argument:tt)*) => { $crate::streams::one_line(std::fmt::format(format_args!($($argument)*))) + "\n" };
}

macro_rules! eprint {
    ($($argument:tt)*) => { $crate::streams::write_error(format_args!($($argument)*)) };
}

macro_rules! eprintln {
    () => { eprint!("\n") };
    ($($argument:tt)*) => { $crate::streams::write_error_line(format_args!($($argument)*)) };
}

/// A stream of text. On a terminal, it escapes all control characters but line breaks and tabs.
pub struct TextStream<W> {
    stream: W,
    is_terminal: bool,
}

impl<W: Write> Write for TextStream<W> {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if !self.is_terminal {
            return self.stream.write(text);
        }
        for part in String::from_utf8_lossy(text).split_inclusive(['\n', '\t']) {
            let (content, separator) = part.split_at(part.trim_end_matches(['\n', '\t']).len());
            write!(self.stream, "{}{separator}", types::printable(content))?;
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.stream.flush()
    }
}

/// Returns standard output for anything but the content of files.
pub fn stdout() -> TextStream<Stdout> {
    TextStream { stream: io::stdout(), is_terminal: *IS_OUTPUT_TERMINAL }
}

/// Returns text that takes one line on a terminal, where a line break within a name would look like another entry.
pub fn one_line(line: String) -> String {
    if *IS_OUTPUT_TERMINAL { types::printable(&line) } else { line }
}

pub fn write_output(text: Arguments<'_>) {
    if let Err(error) = stdout().write_fmt(text) {
        OUTPUT_ERROR.get_or_init(|| error);
    }
}

/// Hides the secrets of the command line.
pub fn write_error(text: Arguments<'_>) {
    let text = crate::secrets::hide(&text.to_string());
    // There is no other place to report a failure.
    TextStream { stream: io::stderr(), is_terminal: io::stderr().is_terminal() }.write_all(text.as_bytes()).ok();
}

pub fn write_error_line(line: Arguments<'_>) {
    let line = line.to_string();
    let line = if io::stderr().is_terminal() { types::printable(&line) } else { line };
    eprint!("{line}\n");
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
