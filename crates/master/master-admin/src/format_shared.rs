//! Creates the shared journal of ZooKeeper mode, empty or from a backup. An existing journal is never changed.

use super::backup::{Restored, format_from_backup};
use master_ha::shared_journal::{LocalMetastore, open_folder, with_timeout};
use master_shared::config::{JournalStore, MasterConfig};
use master_shared::error::Error;
use master_shared::storage::open_log;
use master_shared::storage::{create_dir, make_directories_private};
use rpc::ClusterKey;
use sharedlog::{Checkpoint, Folder, Log, Manifest, Position};
use std::sync::Arc;
use types::{Clock, Entropy};

/// The steps of `formatMaster` in ZooKeeper mode.
pub struct SharedFormat<'a> {
    config: &'a MasterConfig,
    folder: Folder,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
}

impl<'a> SharedFormat<'a> {
    pub fn new(
        config: &'a MasterConfig,
        store: &JournalStore,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
    ) -> Result<SharedFormat<'a>, Error> {
        Ok(SharedFormat { config, folder: open_folder(store, &clock, &entropy)?, clock, entropy })
    }

    pub fn uri(&self) -> &str {
        self.folder.0.uri()
    }

    /// Returns whether the folder holds a journal.
    pub async fn exists(&self) -> Result<bool, Error> {
        match with_timeout(self.uri(), Log::open(Arc::new(self.folder.clone()))).await {
            Ok(_) => Ok(true),
            Err(sharedlog::Error::NotFormatted { .. }) => Ok(false),
            // If a bucket is missing, creating the journal reports it.
            Err(sharedlog::Error::Store(error)) if matches!(error.failure(), ufs::Failure::NoStore { .. }) => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    /// Deletes this master's metastore. Fails if the master is running.
    pub fn clear_metastore(&self) -> Result<(), Error> {
        let local = LocalMetastore::lock(&self.config.metastore_dir)?;
        local.clear()?;
        local.unmark()
    }

    /// Creates an empty journal, and the cluster key if there is none.
    pub async fn create(&self) -> Result<(), Error> {
        self.prepare().await?;
        self.publish(Position::default(), None).await
    }

    /// Creates a journal that continues the backup `from`. The metastore directory must be empty.
    pub async fn restore(&self, from: &str, progress: impl FnMut(u64)) -> Result<Restored, Error> {
        self.prepare().await?;
        let local = LocalMetastore::lock(&self.config.metastore_dir)?;
        let staged = local.clear()?;
        let (journal_dir, metastore_dir) = (staged.join("journal"), staged.join("metastore"));
        let config = MasterConfig { journal_dir, metastore_dir, ..self.config.clone() };
        let restore = async {
            let (clock, entropy) = (self.clock.clone(), self.entropy.clone());
            let restored = format_from_backup(&config, clock, entropy, false, from, progress).await?;
            let (_, recovered) = open_log(&config, None)?;
            let index = recovered.last();
            let origin = Position { index, term: recovered.terms.term(index).unwrap_or_default() };
            let checkpoint = Checkpoint::new(index, origin.term, self.entropy.next_u64());
            self.folder.upload(&checkpoint, &config.metastore_dir).await?;
            self.publish(origin, Some(checkpoint)).await?;
            Ok(restored)
        };
        let restored: Result<Restored, Error> = Box::pin(restore).await;
        local.clear()?;
        restored
    }

    async fn prepare(&self) -> Result<(), Error> {
        let uri = self.uri();
        match ufs::StoreUri::local_directory(uri) {
            Some(dir) => create_dir(&dir)?,
            None if self.folder.0.capabilities().directories => {
                with_timeout(uri, async { Ok(self.folder.0.make_dir(&ufs::Key::root(), None).await?) }).await?;
            }
            None => {}
        }
        if let Some(name) = with_timeout(uri, self.folder.foreign_entry()).await? {
            return Err(Error::Start(format!(
                "cannot format {uri} (goosefs.master.journal.folder): it contains {name:?}; choose an empty folder"
            )));
        }
        make_directories_private(self.config);
        if ufs::StoreUri::parse(uri).is_ok_and(|uri| uri.scheme.has_modes() && !uri.scheme.is_host_file_system()) {
            let private = ufs::Attributes { mode: Some(types::Mode::new(0o700)), ..ufs::Attributes::default() };
            let change = async { Ok(self.folder.0.set_attributes(&ufs::Key::root(), &private).await?) };
            if let Err(error) = with_timeout(uri, change).await {
                tracing::warn!(%error, "cannot close the shared journal to other accounts");
            }
        }
        with_timeout(uri, self.folder.probe(self.entropy.next_u64())).await?;
        self.config.key_file.parent().map_or(Ok(()), create_dir)
    }

    async fn publish(&self, origin: Position, checkpoint: Option<Checkpoint>) -> Result<(), Error> {
        let file = &self.config.key_file;
        let key = if file.exists() { ClusterKey::load(file) } else { ClusterKey::create(file) };
        let key = key.map_err(|error| Error::Start(types::sentence(&error)))?.group_id().to_string();
        let journal = self.entropy.next_u64();
        let first = Manifest { journal, key, origin, term: origin.term, checkpoint, ..Manifest::default() };
        if with_timeout(self.uri(), Log::format(&self.folder, &first)).await? {
            return Ok(());
        }
        Err(Error::Start(format!("another master formatted {} at the same time; use its cluster key", self.uri())))
    }
}
