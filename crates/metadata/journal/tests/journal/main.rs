//! Integration tests of the journal on simulated and real disks.

mod node_sim;
mod real_files;
mod segment_model;
