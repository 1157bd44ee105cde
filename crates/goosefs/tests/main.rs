//! Tests of the `goosefs` program as real processes. They form one binary, because each binary is slow to build.

mod bad_input;
mod cluster;
mod commands;
mod files;
mod group;
mod official;
mod old_data;
mod program;
mod support;
