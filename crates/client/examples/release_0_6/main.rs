//! A program written against the `client` library of release 0.6.0. It covers the additions since `release_0_5`.
//!
//! It is frozen like that program: if it stops compiling, fix the library.

#![allow(dead_code, reason = "the functions are only type-checked")]
#![allow(deprecated, reason = "a deprecation is compatible")]

#[macro_use]
#[allow(unused_macros, reason = "the file is shared with the programs of earlier releases")]
#[path = "../release_0_2/macros.rs"]
mod macros;
#[macro_use]
#[path = "../release_0_3/extensible.rs"]
mod extensible;

mod files;
mod reads;
mod store_map;

fn main() {}
