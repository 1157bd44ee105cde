//! Records the writes that would be lost if all processes of the mount died now, for `goosefs umount` to report.
//!
//! The record is one page in shared memory, which lasts as long as a dead mount does. It changes when a file gets its
//! first uncommitted change or loses its last one, so further writes cost nothing. A mount works without it.

use crate::LostWrites;
use crate::channel::{Channel, Message};
use crate::recovery::record::LostWritesRecord;
use parking_lot::Mutex;
use std::collections::{BTreeMap, HashMap};
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use types::GfsPath;

/// The name under which the supervisor keeps the file.
const DESCRIPTOR: &str = "unsaved-writes";
/// The first write allocates this page, so that later ones cannot fail on a full file system.
const RECORD_BYTES_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct UnsavedWrites(Mutex<State>);

#[derive(Default)]
struct State {
    file: Option<File>,
    /// The open files with uncommitted changes, by node id.
    changed: BTreeMap<u64, GfsPath>,
    lost: LostWritesRecord,
}

impl UnsavedWrites {
    /// Continues the file of the previous daemon, or creates one at `path`.
    pub fn attach(
        &self,
        path: Option<&Path>,
        kept: &mut HashMap<String, OwnedFd>,
        supervisor: &Channel,
    ) -> io::Result<()> {
        let file = match kept.remove(DESCRIPTOR) {
            Some(descriptor) => File::from(descriptor),
            None => {
                let Some(path) = path else { return Ok(()) };
                // An earlier mount may have had the same device number.
                fs::remove_file(path).ok();
                let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
                supervisor.send(Message::Keep(DESCRIPTOR.to_owned(), file.as_fd()))?;
                file
            }
        };
        let mut state = self.0.lock();
        state.file = Some(file);
        state.write();
        Ok(())
    }

    /// Notes whether the file of a node has uncommitted changes.
    pub fn set_changed(&self, node_id: u64, path: &GfsPath, is_changed: bool) {
        let mut state = self.0.lock();
        if state.changed.contains_key(&node_id) == is_changed {
            return;
        }
        if is_changed {
            state.changed.insert(node_id, path.clone());
        } else {
            state.changed.remove(&node_id);
        }
        state.write();
    }

    pub fn set_lost(&self, lost: &LostWritesRecord) {
        let mut state = self.0.lock();
        state.lost = LostWritesRecord { count: lost.count, last: lost.last.clone() };
        state.write();
    }

    /// Removes the file when the mount has ended in order.
    pub fn remove(&self) {
        let Some(file) = self.0.lock().file.take() else { return };
        // If the next mount has replaced the file, this link names no existing one.
        if let Ok(path) = fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd())) {
            fs::remove_file(path).ok();
        }
    }
}

impl State {
    fn write(&self) {
        let Some(file) = &self.file else { return };
        let count = self.lost.count + self.changed.len() as u64;
        let mut record = match self.changed.last_key_value() {
            Some((_, path)) => format!("{count} {path}: the mount died while the file was open\0"),
            None => format!("{count} {}\0", self.lost.last),
        }
        .into_bytes();
        record.truncate(RECORD_BYTES_MAX);
        file.write_all_at(&record, 0).ok();
    }
}

/// Reads the record of a dead mount that the user `uid` has made.
pub(crate) fn read(path: &Path, uid: u32) -> Option<LostWrites> {
    // Every account can create files in that directory.
    let file = File::options().read(true).custom_flags(libc::O_NOFOLLOW | libc::O_NONBLOCK).open(path).ok()?;
    file.metadata().ok().filter(|it| it.is_file() && it.uid() == uid)?;
    let mut bytes = Vec::new();
    file.take(RECORD_BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
    LostWrites::parse(String::from_utf8_lossy(&bytes).split('\0').next()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_record_follows_changes_and_losses_and_only_its_own_file_is_removed() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("record");
        let (channel, _supervisor) = Channel::pair().unwrap();
        let uid = rustix::process::geteuid().as_raw();
        let count = || read(&path, uid).map(|lost| lost.count);
        let file = GfsPath::parse("/f").unwrap();

        let first = UnsavedWrites::default();
        first.set_changed(1, &file, true);
        first.attach(Some(&path), &mut HashMap::new(), &channel).unwrap();
        first.set_changed(2, &file, true);
        first.set_changed(2, &file, true);
        assert_eq!(count(), Some(2));
        first.set_lost(&LostWritesRecord { count: 1, last: "/g: refused".into() });
        first.set_changed(1, &file, false);
        first.set_changed(2, &file, false);
        assert_eq!(count(), Some(1));
        assert_eq!(read(&path, uid).unwrap().last.as_deref(), Some("/g: refused"));
        assert!(read(&path, uid + 1).is_none());

        let second = UnsavedWrites::default();
        second.attach(Some(&path), &mut HashMap::new(), &channel).unwrap();
        first.remove();
        assert_eq!(count(), Some(0));
        second.remove();
        assert_eq!(count(), None);
    }
}
