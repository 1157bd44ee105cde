//! The record of which masters have been formatted, and the decision that follows from it for an empty volume.
//!
//! The record consists of annotations on the cluster key's Secret, so it is kept, backed up and deleted with the key.

use super::Cluster;
use crate::cmd::format::InitialState;
use anyhow::{bail, ensure};
use serde_json::{Value, json};

const MASTERS: &str = "goosefs.io/masters";
const RESTORED_FROM: &str = "goosefs.io/restored-from";

pub struct Record<'a> {
    cluster: &'a Cluster,
    annotations: Value,
}

impl<'a> Record<'a> {
    pub fn new(cluster: &'a Cluster, key_secret: &Value) -> Record<'a> {
        Record { cluster, annotations: key_secret["metadata"]["annotations"].clone() }
    }

    /// Returns the configured backup, unless the first master has already started with that value.
    pub fn pending_restore(&self) -> Option<&'a str> {
        self.cluster.restore_from.as_deref().filter(|backup| self.annotations[RESTORED_FROM] != *backup)
    }

    /// Fails if the number of masters has changed, because the added ones could outvote those with the data.
    pub fn check_master_count(&self) -> anyhow::Result<()> {
        let configured = self.cluster.masters.to_string();
        let recorded = self.annotations[MASTERS].as_str().unwrap_or(&configured);
        ensure!(
            recorded == configured,
            "the cluster was formatted with master.replicas={recorded}, which cannot change to {configured}; keep the \
             value, or restore a backup onto new volumes with master.restoreFrom"
        );
        Ok(())
    }

    /// Decides how to format the empty volume of a master. Each master may help to found the cluster only once.
    pub fn initial_state(&self, ordinal: u8) -> anyhow::Result<InitialState<'a>> {
        if let Some(backup) = self.pending_restore() {
            return Ok(if ordinal == 0 { InitialState::FromBackup(backup) } else { InitialState::Joining });
        }
        self.check_master_count()?;
        if self.annotations[formatted(ordinal)].is_null() && self.annotations[RESTORED_FROM].is_null() {
            return Ok(InitialState::Empty);
        }
        if self.cluster.masters == 1 {
            bail!(
                "the only master's volume is empty, but the cluster was formatted before; attach the old volume, or \
                 set master.restoreFrom to a backup. To start an empty cluster instead, uninstall the release and \
                 delete its claim and the Secret {}",
                self.cluster.key_secret()
            );
        }
        Ok(InitialState::Joining)
    }

    /// Returns the annotations that a master must add before it starts.
    pub fn additions(&self, ordinal: u8) -> Value {
        let mut annotations = json!({ MASTERS: self.cluster.masters.to_string(), formatted(ordinal): "true" });
        if let Some(backup) = self.pending_restore().filter(|_| ordinal == 0) {
            annotations[RESTORED_FROM] = json!(backup);
        }
        annotations
    }
}

fn formatted(ordinal: u8) -> String {
    format!("goosefs.io/master-{ordinal}-formatted")
}

#[cfg(test)]
mod tests {
    use super::*;
    use InitialState::{Empty, FromBackup, Joining};

    fn cluster(masters: u8, restore_from: Option<&str>) -> Cluster {
        Cluster { name: "g".to_owned(), masters, restore_from: restore_from.map(str::to_owned) }
    }

    /// Returns the key's Secret after the first master has started.
    fn started(cluster: &Cluster) -> Value {
        json!({ "metadata": { "annotations": Record::new(cluster, &Value::Null).additions(0) } })
    }

    fn states<'a>(cluster: &'a Cluster, secret: &Value) -> Vec<Option<InitialState<'a>>> {
        (0..cluster.masters).map(|ordinal| Record::new(cluster, secret).initial_state(ordinal).ok()).collect()
    }

    #[test]
    fn each_master_founds_the_cluster_at_most_once() {
        let (single, group) = (cluster(1, None), cluster(3, None));
        assert_eq!(states(&single, &Value::Null), [Some(Empty)]);
        assert_eq!(states(&single, &started(&single)), [None]);
        assert_eq!(states(&group, &started(&group)), [Joining, Empty, Empty].map(Some));
        assert_eq!(states(&group, &started(&single)), [None; 3]);
    }

    #[test]
    fn backup_is_restored_once_and_by_one_master() {
        let restoring = cluster(3, Some("backup"));
        assert_eq!(states(&restoring, &started(&cluster(1, None))), [FromBackup("backup"), Joining, Joining].map(Some));
        assert_eq!(states(&restoring, &started(&restoring)), [Some(Joining); 3]);
        assert_eq!(states(&cluster(3, None), &started(&restoring)), [Some(Joining); 3]);
    }
}
