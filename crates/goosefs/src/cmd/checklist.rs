//! Prints one line for each check of a command, and derives its exit code.

use std::fmt::Display;
use std::process::ExitCode;

#[derive(Default)]
pub struct Checklist {
    has_failed: bool,
}

impl Checklist {
    /// Reports a check, and returns its value if it passed.
    pub fn record<T>(&mut self, name: impl Display, outcome: Result<T, impl Into<anyhow::Error>>) -> Option<T> {
        match outcome {
            Ok(value) => {
                println!("ok       {name}");
                Some(value)
            }
            Err(error) => {
                let error: anyhow::Error = error.into();
                println!("FAILED   {name}: {}", types::sentence(error.as_ref()));
                self.has_failed = true;
                None
            }
        }
    }

    pub fn warn(&self, warning: impl Display) {
        println!("warning  {warning}");
    }

    pub fn exit_code(&self) -> ExitCode {
        if self.has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS }
    }
}
