//! Repairs the RocksDB files of a stopped single master.

use crate::fsck::{Finding, Fsck};
use master_ha::peers::Group;
use master_shared::config::{MasterConfig, Metastore};
use master_shared::error::Error;
use master_shared::storage::open_log;
use store::{Repaired, RocksStore};

/// Maximum number of findings returned. Further findings are only counted.
const MAX_FINDINGS: usize = 10_000;

/// The result of a repair, and of the consistency check that follows it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RepairedMetastore {
    pub repaired: Repaired,
    /// The first findings of the consistency check.
    pub wrong: Vec<Finding>,
    /// The total number of findings.
    pub wrong_count: u64,
}

/// Replaces the metastore of a stopped master with a new database that has every readable record, and then checks it
/// with [`Fsck::check`]. This reads and writes the whole database once, before the check reads each record.
///
/// `progress` is called with the number of records checked so far.
///
/// Fails with a one-sentence error if the master is running, if it is a member of a group (which must restore its state
/// from another member), if the metastore is in memory, or if the log or database cannot be read at all.
pub fn repair_metastore(config: &MasterConfig, progress: impl FnMut(u64)) -> Result<RepairedMetastore, Error> {
    let dir = config.metastore_dir.display();
    if config.zookeeper.is_some() {
        return Err(Error::Start(master_ha::shared_journal::NO_OFFLINE_REPAIR.to_owned()));
    }
    // The log's lock is held until the end, so that no master can start meanwhile.
    let (_log, recovered) = open_log(config, None)?;
    let group = Group::open(&config.journal_dir).map_err(|err| Error::Start(types::sentence(&err)))?;
    if config.group.is_some() || group.is_some() {
        return Err(Error::Start(format!(
            "the metastore at {dir} belongs to one of several masters, and a repair could lose records that the \
             others have; format it with `goosefs formatMaster --force --join`, start it, and run `goosefs fsadmin \
             journal quorum replace` with its address"
        )));
    }
    match config.metastore {
        Metastore::Rocks => {}
        Metastore::Heap => {
            let reason =
                format!("goosefs.master.metastore is HEAP: {dir} is loaded in full at each start and needs no repair");
            return Err(Error::Start(reason));
        }
    }
    let repaired = RocksStore::repair(&config.metastore_dir, recovered.cluster)?;
    let (mut findings, mut finding_count) = (Vec::new(), 0);
    let collect = |finding: &Finding| {
        finding_count += 1;
        if findings.len() < MAX_FINDINGS {
            findings.push(finding.clone());
        }
    };
    Fsck::open(config)?.check(collect, progress)?;
    Ok(RepairedMetastore { repaired, wrong: findings, wrong_count: finding_count })
}
