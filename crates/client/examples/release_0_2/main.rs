//! A program written against the `client` library of release 0.2.0, and against the types that it exposes.
//!
//! This program is frozen: an error in it means that the library broke compatibility. Fix the library, not the
//! program. In particular, a struct or enum listed here cannot gain a field or variant; add a new type or method.
//! The compiler may report a new field as "pattern requires `..` due to inaccessible fields".
//!
//! Compiling is the whole check. Nothing is called, so no code is generated for the library's futures.

#![allow(dead_code, reason = "the functions are only type-checked")]
#![allow(deprecated, reason = "a deprecation is compatible")]

#[macro_use]
mod macros;

mod admin;
mod connection;
mod data;
mod errors;
mod files;
mod messages;
mod metadata;
mod values;
mod worker_token;

fn main() {}
