//! High availability: communication between masters, snapshot installation, disk space monitoring and ZooKeeper mode.

pub mod disk_space;
pub mod install;
pub mod peers;
pub mod record_file;
pub mod shared_journal;
