//! Protects the data of files that were being written to the cache when the backup was taken.
//!
//! Their writers probably completed them afterwards. The restored master would take them for abandoned and free their
//! blocks, which may be the only copy. The restore therefore removes the files and records their ids as skipped, so
//! that the blocks are quarantined like those of later files.

use super::inventory::Section;
use super::restore::Replay;
use meta::{Change, Changes, ExpireIncomplete, Family, NativeOp, Op, Record as _, Store, StoreError};
use types::{AgeMs, ContainerId, LogIndex, UnixMs, WriteType};

/// Maximum number of files whose blocks are quarantined. Each adds a range to a record that every heartbeat reads.
const QUARANTINED_MAX: usize = 1_000;

/// Quarantines the newest incomplete files that do not write through, and lists all incomplete files. Returns the index
/// of the last entry.
pub fn quarantine(store: &dyn Store, now: UnixMs) -> Result<(LogIndex, Section), StoreError> {
    let (mut removals, mut containers) = (Vec::new(), Vec::new());
    let section = Section::collect("Files being written", |section| {
        for (_, container) in meta::incomplete_before(store, AgeMs(u64::MAX), None, usize::MAX)?.into_iter().rev() {
            let Some(status) = meta::by_container(store, container)? else { continue };
            let (inode, draft) = (&status.spot.inode, status.spot.inode.extension().draft.as_ref());
            let writes_through = inode
                .file()
                .is_some_and(|file| matches!(file.write_type, WriteType::CacheThrough | WriteType::Through));
            let fate = if writes_through {
                "expires; the store has it if it was completed".to_owned()
            } else if containers.len() == QUARANTINED_MAX {
                "expires with its cached blocks".to_owned()
            } else {
                containers.push(container);
                removals.push(match draft {
                    Some(_) => Op::Native(NativeOp::Discard(vec![container])),
                    None => Op::ExpireIncomplete(ExpireIncomplete { container }),
                });
                format!("quarantined as {}", container.file())
            };
            section.add(vec![draft.map_or(&status.spot.path, |draft| &draft.placement.path).to_string(), fate]);
        }
        if containers.len() == QUARANTINED_MAX {
            section
                .explain(&format!("Only the newest {QUARANTINED_MAX} are quarantined. Older ones lose their blocks."));
        }
        Ok(())
    });
    let mut log = Replay::after(store, 0, now)?;
    log.apply(removals)?;
    let mut skipped = meta::skipped_containers(store)?;
    for container in containers {
        // A skipped id must never belong to a file.
        if meta::by_container(store, container)?.is_none() {
            skipped.ranges.push((container, ContainerId(container.0 + 1)));
        }
    }
    skipped.ranges.sort_unstable();
    let change = Change {
        family: Family::State,
        key: meta::StateKey::SkippedContainers.bytes().into(),
        value: Some(skipped.encode()),
    };
    store.commit(&Changes { changes: vec![change], applied: log.last })?;
    Ok((log.last, section))
}
