//! The native half of the Hadoop client: a JNI library over `client`. The Java half is in the `hadoop` directory.
//!
//! Java holds checked handles instead of pointers. Client code runs on the library's own threads, so it cannot overflow
//! a Java thread's stack, and the waiting Java thread can be interrupted. Errors and panics become exceptions.

mod acceleration;
mod bridge;
mod error;
mod files;
mod handles;
mod message;
mod reader;
mod runtime;
mod session;
mod writer;

/// The command line's settings code, so that a site file means the same to both.
#[path = "../../goosefs/src"]
#[allow(dead_code, unused_imports, unexpected_cfgs, reason = "only the client settings are used here")]
mod command_line {
    pub mod settings;
    pub mod text_file;
}
use command_line::{settings, text_file};

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::Metered = testkit::fuzz::Metered;
