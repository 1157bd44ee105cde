//! Integration tests of the under stores: the shared conformance suite, and the behaviour specific to each store.

mod conformance;
mod cos;
mod layered;
mod local;
mod s3;
mod silence;
mod support;
mod uploads;
