//! The Python environment that `./x` creates from `tests/python/requirements.txt`.

use anyhow::{Context, Result};
use std::process::Command;

/// Returns the command `python -m NAME`.
pub fn module(name: &str) -> Result<Command> {
    let python = std::env::var_os("GOOSEFS_PYTHON")
        .with_context(|| format!("cannot run {name}: GOOSEFS_PYTHON is not set; run this command through ./x"))?;
    let mut command = Command::new(python);
    command.args(["-m", name]);
    Ok(command)
}
