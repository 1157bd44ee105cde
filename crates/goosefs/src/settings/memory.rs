//! Reads the memory budgets of servers.

use super::{Settings, Source};

/// Returns the size in the setting `key`. Logs a default, because it differs between machines.
pub fn budget(settings: &Settings, key: &str) -> u64 {
    if settings.source(key) == Source::Default && !settings.machine().is_shared {
        tracing::info!("{key} defaults to {} on this machine", settings.shown_text(key));
    }
    settings.bytes(key)
}
