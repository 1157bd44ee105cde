//! The native half of the Hadoop client: a JNI library over `client`. The Java half is in the `hadoop` directory.
//!
//! Java holds checked handles instead of pointers. Client code runs on the library's own threads, so it cannot overflow
//! a Java thread's stack, and the waiting Java thread can be interrupted. Errors and panics become exceptions.

mod acceleration;
mod acls;
mod bridge;
mod error;
mod files;
mod handles;
mod hits;
mod known;
mod login;
mod message;
mod reader;
mod recheck;
mod refresh;
mod routes;
mod runtime;
mod session;
mod writer;

#[cfg(test)]
#[global_allocator]
static ALLOCATOR: testkit::fuzz::CountingAllocator = testkit::fuzz::CountingAllocator;
