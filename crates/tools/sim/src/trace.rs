//! The event trace: always hashed, and stored or printed on request.

use std::fmt::{self, Write};
use std::hash::{DefaultHasher, Hasher};

/// How much of the trace a run retains.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Keep {
    /// Retains only the digest.
    #[default]
    Digest,
    /// Also stores every line.
    Lines,
    /// Also prints every line to standard output as it is written.
    Print,
}

/// The event log of a run.
#[derive(Default)]
pub struct Trace {
    keep: Keep,
    hasher: DefaultHasher,
    line: String,
    pub text: String,
}

impl Trace {
    pub fn new(keep: Keep) -> Trace {
        Trace { keep, ..Trace::default() }
    }

    pub fn line(&mut self, at_us: u64, message: fmt::Arguments<'_>) {
        self.line.clear();
        writeln!(self.line, "{:>7}.{:03} {message}", at_us / 1000, at_us % 1000)
            .expect("writing to a String cannot fail");
        self.hasher.write(self.line.as_bytes());
        match self.keep {
            Keep::Digest => {}
            Keep::Lines => self.text.push_str(&self.line),
            Keep::Print => print!("{}", self.line),
        }
    }

    /// Returns a hash of all lines. Identical runs have the same digest.
    pub fn digest(&self) -> u64 {
        self.hasher.finish()
    }
}
