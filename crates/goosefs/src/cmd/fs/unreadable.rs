//! Lets a recursive command continue past the directories that the user may not read.

use futures::{Stream, StreamExt};
use std::cell::RefCell;
use std::collections::HashSet;
use std::process::ExitCode;
use types::ErrorKind;

/// The refusals that a command has reported. A command that walks a tree twice reports each one once.
#[derive(Default)]
pub struct Unreadable(RefCell<HashSet<String>>);

impl Unreadable {
    /// Removes the refusals from a walk, and reports them on standard error.
    pub fn skip<T>(&self, entries: impl Stream<Item = client::Result<T>>) -> impl Stream<Item = client::Result<T>> {
        entries.filter_map(move |entry| std::future::ready(self.tolerate(entry).transpose()))
    }

    /// Reports a refusal on standard error and returns `None`. Passes other results on.
    pub fn tolerate<T>(&self, result: client::Result<T>) -> client::Result<Option<T>> {
        match result {
            Err(error) if error.kind() == ErrorKind::Denied => {
                let message = types::sentence(&error);
                if self.0.borrow_mut().insert(message.clone()) {
                    eprintln!("goosefs: {message}");
                }
                Ok(None)
            }
            result => result.map(Some),
        }
    }

    /// Returns a failure if anything was skipped.
    pub fn exit_code(&self) -> ExitCode {
        if self.0.borrow().is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}
