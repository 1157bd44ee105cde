//! Access to under stores: fetching missing data and uploading files.

pub(crate) mod fetch;
pub(crate) mod mounts;
pub(crate) mod persist;
pub(crate) mod probes;
pub(crate) mod report;
pub(crate) mod uploads;
