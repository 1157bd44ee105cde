//! A program written against the `client` library of release 0.3.0. It covers the additions since `release_0_2`.
//!
//! It is frozen like that program: if it stops compiling, fix the library.

#![allow(dead_code, reason = "the functions are only type-checked")]
#![allow(deprecated, reason = "a deprecation is compatible")]

#[macro_use]
#[path = "../release_0_2/macros.rs"]
mod macros;
#[macro_use]
mod extensible;

mod credentials;
mod file_system;
mod files;
mod messages;
mod read_ahead;
mod security;
mod sessions;

fn main() {}
