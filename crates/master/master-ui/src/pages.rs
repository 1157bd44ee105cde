//! One module for each page. Each renders the content of `main`.

pub mod activity;
pub mod files;
mod followed_tables;
pub mod jobs;
pub mod masters;
pub mod namespaces;
pub mod overview;
pub mod settings;
pub mod sync_points;
pub mod workers;
