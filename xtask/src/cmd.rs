//! The commands, one file each.

pub mod fuzz;
pub mod lint;
pub mod nightly;
pub mod package;
pub mod prepare;
pub mod sim;
pub mod test;
pub mod tidy;
