//! Scalability in the number of files, directory entries and block locations.
//!
//! With `--files 100000000`, it needs about 60 GB of disk and several hours.

use super::{Figure, Setup, example};
use anyhow::Result;

pub async fn measure(setup: &Setup) -> Result<Vec<Figure>> {
    let dir = setup.directory("scale")?;
    let files = setup.scale_files.to_string();
    let binary = std::path::absolute(&setup.binary)?;
    let arguments = ["--files".into(), files.into(), "--dir".into(), dir.into(), "--goosefs".into(), binary.into()];
    example::run("scale", arguments.into()).await
}
