//! Lists the files of an Iceberg table's current snapshot.

pub(crate) mod discovery;
mod manifest;
mod metadata;
mod transform;

use crate::budget::Budget;
use crate::snapshot::{FilesByPartition, check_file_count};
use crate::storage::{blocking, decode, decode_all};
use crate::{Error, Result, Selection, Snapshot, Storage};
use futures::StreamExt;
use manifest::{Contents, Manifest};
use metadata::{Metadata, SnapshotRecord, Spec};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Bounds the decoded manifests that one snapshot keeps.
const RETAINED_BYTES_MAX: usize = 8 << 20;

/// Decoded manifests by location. They never change, and the next snapshot shares most of them.
pub(crate) type Manifests = BTreeMap<String, Arc<Contents>>;

/// Collects the live files of a snapshot's manifests.
#[derive(Default)]
struct Files {
    by_partition: FilesByPartition,
    /// Delete files that apply to every partition.
    global_deletes: Vec<String>,
    retained: Manifests,
    count: usize,
    budget: Budget,
}

/// Cost: one read of each manifest that `known` has not retained, unless it is current.
pub(crate) async fn resolve(
    storage: &dyn Storage,
    metadata_file: &str,
    selection: &Selection,
    known: Option<&Snapshot>,
) -> Result<Snapshot> {
    let table = decode(storage, metadata_file.to_owned(), Metadata::parse).await?;
    let current = table.current()?;
    let version = Some(format!("{metadata_file}#{}", current.map_or(-1, |current| current.snapshot_id)));
    if let Some(known) = known.filter(|known| known.version == version) {
        return Ok(known.clone());
    }
    let mut metadata = vec![metadata_file.to_owned()];
    let mut files = Files::default();
    if let Some(current) = current {
        let manifests = manifests(storage, current).await?;
        metadata.extend(current.manifest_list.clone());
        metadata.extend(manifests.iter().map(|manifest| manifest.location.clone()));
        metadata.extend(table.statistics_files(current));
        files = Files::read(storage, &table, manifests, known).await?;
    }
    metadata.append(&mut files.global_deletes);
    let partitioning = table.partitioning()?;
    let selection = selection.clone();
    let selected = blocking(move || Snapshot::select(files.by_partition, &partitioning, &selection)).await?;
    Ok(Snapshot { version, metadata, manifests: files.retained, ..selected })
}

async fn manifests(storage: &dyn Storage, snapshot: &SnapshotRecord) -> Result<Vec<Manifest>> {
    if let Some(list) = &snapshot.manifest_list {
        return decode(storage, list.clone(), manifest::list).await;
    }
    let locations = snapshot.manifests.clone().ok_or_else(|| Error::failed("the snapshot has no manifest list"))?;
    Ok(locations.into_iter().map(|location| Manifest { location, spec_id: None }).collect())
}

impl Files {
    async fn read(
        storage: &dyn Storage,
        table: &Metadata,
        manifests: Vec<Manifest>,
        known: Option<&Snapshot>,
    ) -> Result<Files> {
        let retained = |manifest: &Manifest| known?.manifests.get(&manifest.location).cloned();
        let unread = manifests.iter().filter(|it| retained(it).is_none()).map(|it| it.location.clone()).collect();
        let mut decoded = decode_all(storage, unread, manifest::contents);
        let mut files = Files::default();
        for manifest in manifests {
            let contents = match retained(&manifest) {
                Some(contents) => contents,
                None => Arc::new(decoded.next().await.expect("each unread manifest has a result")?),
            };
            let spec = table.spec(manifest.spec_id.unwrap_or(contents.spec_id))?.clone();
            let shared = contents.clone();
            files = blocking(move || files.with(&spec, &shared.live_files)).await?;
            if files.budget.used_bytes() <= RETAINED_BYTES_MAX {
                files.retained.insert(manifest.location, contents);
            }
        }
        Ok(files)
    }

    fn with(mut self, spec: &Spec, live: &[manifest::File]) -> Result<Files> {
        self.count += live.len();
        check_file_count(self.count)?;
        for file in live {
            file.charge_to(&mut self.budget)?;
            self.budget.charge(spec.columns().map(|column| column.name.len()).sum())?;
            let key = spec.key(&file.partition);
            if file.is_delete && key.0.is_empty() {
                self.global_deletes.push(file.location.clone());
            } else {
                self.by_partition.entry(key).or_default().push(file.location.clone());
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::too_large;

    #[test]
    fn manifests_share_the_budget_of_their_table() {
        let spec = Spec::default();
        let live = [manifest::File { location: "x".repeat(600), is_delete: false, partition: Vec::new() }];
        let files = Files { budget: Budget::new(1000), ..Files::default() }.with(&spec, &live).expect("one fits");
        assert_eq!(files.with(&spec, &live).err(), Some(too_large(1000)));
    }
}
