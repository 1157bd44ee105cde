//! Reloads settings at run time. Only storage settings can change, and an invalid setting rejects the whole reload.

use crate::block_store::BlockStore;
use crate::config::WorkerConfig;
use crate::error::WorkerError;
use crate::worker::with_remedy;
use std::sync::Arc;

/// The settings as they were just read again.
pub struct ReloadedSettings {
    pub config: WorkerConfig,
    /// Keys that changed since startup and take effect only after a restart.
    pub at_next_start: Vec<String>,
}

/// Reads the settings again. The error describes why they are invalid. May block.
pub type SettingsLoader = dyn Fn() -> Result<ReloadedSettings, String> + Send + Sync;

/// The result of a reload.
pub struct ReloadResult {
    /// One sentence per change.
    pub changes: Vec<String>,
    pub at_next_start: Vec<String>,
}

/// Reads the settings again and applies them to the block store. Fails like [`BlockStore::reconfigure`]. Cancel-safe: a
/// reload that has started is finished.
pub async fn reload(store: &BlockStore, settings: Arc<SettingsLoader>) -> Result<ReloadResult, WorkerError> {
    let handle = store.clone();
    let apply = move || {
        let ReloadedSettings { config, at_next_start } = settings().map_err(|why| WorkerError::Layout { why })?;
        let result = handle.reconfigure(&config.directories, config.tier_settings(), config.carry_pace);
        Ok(ReloadResult { changes: result.map_err(with_remedy)?, at_next_start })
    };
    tokio::task::spawn_blocking(apply).await.map_err(|_| WorkerError::Stopping)?
}
