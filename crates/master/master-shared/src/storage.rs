//! Creates and opens the journal and the metastore, for the server and for the offline tools.

use crate::Shared;
use crate::config::{MasterConfig, Metastore};
use crate::error::Error;
use journal::disk::RealDisk;
use journal::{Recovered, SegmentLog, SegmentOptions};
use meta::Namespace;
use std::path::Path;
use std::sync::Arc;
use store::{DirDisk, HeapStore, Published, RocksConfig, RocksStore};
use types::{Clock, ClusterId, Entropy};

/// Opens the local journal. `bound_to` is the cluster id that the log must have, if it is known.
pub fn open_log(
    config: &MasterConfig,
    bound_to: Option<ClusterId>,
) -> Result<(SegmentLog<RealDisk>, Recovered), Error> {
    let options = SegmentOptions { segment_bytes: config.segment_bytes };
    let explain = |error| match error {
        // The id of a group is derived from its key.
        journal::Error::Foreign { path, found, expected } if bound_to == Some(expected) => Error::Start(format!(
            "{} belongs to {found}: it was formatted for a single master, or with another key than {}; restore that \
             key or correct goosefs.master.journal.folder; if this master has never served, run `goosefs formatMaster \
             --force` to format it with the present key",
            path.display(),
            config.key_file.display()
        )),
        error => journal_error(error),
    };
    let (log, recovered) = SegmentLog::open(RealDisk, &config.journal_dir, bound_to, options).map_err(explain)?;
    if let Some(cut) = &recovered.cut {
        tracing::warn!(file = %cut.path.display(), offset = cut.offset, "truncated a torn batch at the end of the log; it was never acknowledged");
    }
    Ok((log, recovered))
}

/// Converts an error of the journal at the start. Damage keeps its kind, because its remedy differs.
pub fn journal_error(error: journal::Error) -> Error {
    let what = types::sentence(&error);
    match error.kind() {
        kind @ types::ErrorKind::Corrupt => Error::Database(meta::StoreError { what, kind }),
        _ => Error::Start(what),
    }
}

/// Opens the metastore, or a copy of one, in `dir`.
pub fn open_state(config: &MasterConfig, dir: &Path, cluster: ClusterId) -> Result<Arc<dyn meta::Store>, Error> {
    Ok(match config.metastore {
        Metastore::Rocks => {
            let cache = usize::try_from(config.memory_budget_bytes / 4).unwrap_or(usize::MAX);
            let rocks = RocksConfig { block_cache_bytes: cache, ..RocksConfig::default() };
            Arc::new(RocksStore::open(dir, &rocks, cluster)?)
        }
        Metastore::Heap => {
            let disk =
                DirDisk::open(dir).map_err(|err| Error::Start(format!("cannot open {}: {err}", dir.display())))?;
            Arc::new(HeapStore::open(Arc::new(disk), cluster)?)
        }
    })
}

/// Creates the shared state and opens the namespace on top of an open metastore. Registers the recorded workers as
/// expected.
pub fn open_namespace(
    config: &MasterConfig,
    state: Arc<dyn meta::Store>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
) -> Result<(Arc<Shared>, Namespace), Error> {
    let published = Published::new(state, &config.cache, clock.clone(), entropy.next_u64())?;
    let shared = Arc::new(Shared::new(config.clone(), published, clock, entropy));
    let namespace = Namespace::open(&shared.state.latest())?;
    let orders = shared.read_any(meta::worker_orders)?;
    for worker in shared.read_any(meta::workers)? {
        let mut registry = shared.registry.lock();
        registry.add_expected(&worker, shared.started);
        registry.set_orders(worker.id, orders.of(worker.id), shared.started);
    }
    Ok((shared, namespace))
}

/// Creates an empty metastore at `dir`.
pub fn format_state(config: &MasterConfig, dir: &Path, cluster: ClusterId) -> Result<(), Error> {
    let failed = |verb: &str, err: &dyn std::error::Error| {
        Error::Start(format!("{verb} {}: {}", dir.display(), types::sentence(err)))
    };
    match config.metastore {
        Metastore::Rocks => RocksStore::format(dir, cluster)?,
        Metastore::Heap => {
            std::fs::create_dir_all(dir).map_err(|err| failed("create", &err))?;
            let disk = DirDisk::open(dir).map_err(|err| failed("open", &err))?;
            HeapStore::format(&disk, cluster)?;
        }
    }
    make_directories_private(config);
    Ok(())
}

/// Closes those of this master's directories that exist to other accounts.
pub fn make_directories_private(config: &MasterConfig) {
    for dir in [&config.journal_dir, &config.metastore_dir, &config.work_dir] {
        durable::make_private(dir);
    }
    let shared_journal = config.zookeeper.as_ref().and_then(|mode| ufs::StoreUri::parse(&mode.journal.uri).ok());
    if let Some(folder) = shared_journal.filter(|uri| uri.scheme == ufs::Scheme::Local) {
        durable::make_private(Path::new(&folder.base));
    }
}

pub fn create_dir(dir: &Path) -> Result<(), Error> {
    std::fs::create_dir_all(dir)
        .map_err(|err| Error::Start(format!("cannot create {}: {err}; {}", dir.display(), types::remedy(&err))))
}
