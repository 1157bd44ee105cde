//! Integration tests of the test infrastructure.

mod process;
mod proxy;
mod s3;
