//! Verifies at start-up that a store can fence a former writer. Fencing requires that only one of several writers can
//! create a name, and that all hosts see the new object at once.

use crate::{Error, Folder, Objects};
use bytes::Bytes;
use futures::future::join_all;
use std::path::Path;

/// The number of competing writers. The object store writer checks for the object before it writes, so only concurrent
/// writers reveal a store that ignores the condition.
const RIVALS: usize = 4;
const ROUNDS: usize = 3;

impl Folder {
    /// Races writers for the same names, and requires one winner for each. `nonce` must be random.
    pub async fn probe(&self, nonce: u64) -> Result<(), Error> {
        let refuse = |why: &str| Err(Error::CannotFence { uri: self.uri().to_owned(), why: why.to_owned() });
        if let Some(dir) = ufs::StoreUri::local_directory(self.uri()).and_then(|dir| std::fs::canonicalize(dir).ok())
            && caches_missing_names(&std::fs::read_to_string("/proc/self/mounts").unwrap_or_default(), &dir)
        {
            return refuse("its NFS mount caches the absence of files; mount it with lookupcache=positive");
        }
        for round in 0..ROUNDS {
            let name = format!("probes/{nonce:016x}-{round}");
            let outcome = self.race(&name).await;
            self.delete(&name).await?;
            if !outcome? || self.0.capabilities().quirks.contains(types::Quirk::NoPutIfAbsent) {
                return refuse(
                    "it lets two writers create the same object; use a store with conditional writes, such as HDFS, \
                     NFS, S3, or a COS bucket without versioning",
                );
            }
        }
        Ok(())
    }

    /// Returns whether one writer won, and its content was kept.
    async fn race(&self, name: &str) -> Result<bool, Error> {
        let content = |rival: usize| Bytes::from(rival.to_string());
        let outcomes = join_all((0..RIVALS).map(|rival| self.create(name, content(rival)))).await;
        let winners: Vec<usize> = (0..RIVALS).filter(|rival| matches!(outcomes[*rival], Ok(true))).collect();
        match winners[..] {
            // A store may send a losing writer a conflict error instead of a failed condition.
            [winner] => Ok(self.read(name, 1).await? == content(winner)),
            [] => outcomes.into_iter().find_map(Result::err).map_or(Ok(false), Err),
            _ => Ok(false),
        }
    }
}

/// Returns whether `dir` is on an NFS mount that may hide another host's new files. `mounts` is `/proc/self/mounts`.
fn caches_missing_names(mounts: &str, dir: &Path) -> bool {
    let mounts = mounts.lines().filter_map(|line| {
        let mut fields = line.split(' ').skip(1);
        let (point, kind, options) = (fields.next()?.replace("\\040", " "), fields.next()?, fields.next()?);
        dir.starts_with(&point).then_some((point.len(), kind, options))
    });
    let is_safe = |option: &str| matches!(option, "lookupcache=pos" | "lookupcache=positive" | "lookupcache=none");
    let innermost = mounts.max_by_key(|(length, _, _)| *length);
    innermost.is_some_and(|(_, kind, options)| matches!(kind, "nfs" | "nfs4") && !options.split(',').any(is_safe))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nfs_is_accepted_only_without_negative_lookup_caching() {
        let mounts = "/dev/a / ext4 rw 0 0\n\
                      h:/x /mnt/my\\040nfs nfs4 rw,vers=4.2 0 0\n\
                      h:/y /mnt/my\\040nfs/safe nfs rw,lookupcache=pos 0 0\n";
        let refused = |dir: &str| caches_missing_names(mounts, Path::new(dir));
        assert!(refused("/mnt/my nfs/journal"));
        assert!(!refused("/mnt/my nfs/safe/journal"));
        assert!(!refused("/mnt/my nfs2/journal"));
    }
}
