//! Conformance tests for [`Disk`] implementations.

use super::{AlignedBuffer, Disk, DiskFile};
use std::io::ErrorKind;
use std::path::Path;

/// Runs the whole suite in `dir`, which need not exist. Panics with a description of the violated requirement.
pub fn disk<D: Disk>(disk: &D, dir: &Path) {
    assert_eq!(disk.list(dir).expect_err("the directory does not exist yet").kind(), ErrorKind::NotFound);
    disk.create_dir(dir).expect("create the directory");
    disk.create_dir(dir).expect("creating a directory is idempotent");
    check_file_io(disk, dir);
    check_rename_and_remove(disk, dir);
    check_locking(disk, dir);
}

fn check_file_io<D: Disk>(disk: &D, dir: &Path) {
    let path = dir.join("file");
    assert_eq!(disk.open(&path).err().expect("the file does not exist yet").kind(), ErrorKind::NotFound);
    let file = disk.create(&path).expect("the name is unused");
    assert_eq!(disk.create(&path).err().expect("the file already exists").kind(), ErrorKind::AlreadyExists);
    file.allocate(8192).expect("allocate space");
    file.allocate(4096).expect("allocating less than the length succeeds");
    assert_eq!(file.len_bytes().expect("get the file length"), 8192);
    let mut buf = [1; 100];
    file.read_at(&mut buf, 8000).expect("allocated bytes are readable");
    assert_eq!(buf, [0; 100], "allocated bytes are zero");
    file.write_at(b"hello", 8190).expect("a write past the end grows the file");
    file.sync().expect("sync the file");
    assert_eq!(file.len_bytes().expect("get the file length"), 8195);
    let reopened = disk.open(&path).expect("the file exists");
    check_write_through(&reopened, &file);
    reopened.read_at(&mut buf[..5], 8190).expect("read the written bytes");
    assert_eq!(&buf[..5], b"hello");
    assert_eq!(
        reopened.read_at(&mut buf, 8190).expect_err("the read passes the end of the file").kind(),
        ErrorKind::UnexpectedEof
    );
}

/// Checks that a direct write through one handle is visible to another handle that has already read the old data.
fn check_write_through<F: DiskFile>(writer: &F, reader: &F) {
    let mut sectors = AlignedBuffer::default();
    let mut buf = [1; 1024];
    for byte in [3, 4] {
        reader.read_at(&mut buf, 512).expect("read the written bytes");
        let bytes = sectors.fill(512, |out| out.extend([byte; 512]));
        writer.write_through(bytes, 1024).expect("write a whole sector");
        reader.read_at(&mut buf, 512).expect("read the written bytes");
        assert_eq!((&buf[..512], &buf[512..]), (&[0; 512][..], &[byte; 512][..]));
    }
    writer.write_through(&[5; 5], 1030).expect("write an unaligned partial sector");
    writer.write_through(&[6; 512], 512).expect("write a whole sector after an unaligned write");
    writer.sync().expect("sync the file");
    reader.read_at(&mut buf, 512).expect("read the written bytes");
    assert_eq!((&buf[..512], &buf[512..518]), (&[6; 512][..], &[4; 6][..]));
    assert_eq!((&buf[518..523], &buf[523..]), (&[5; 5][..], &[4; 501][..]));
}

fn check_rename_and_remove<D: Disk>(disk: &D, dir: &Path) {
    let (old, new) = (dir.join("file"), dir.join("other"));
    let handle = disk.open(&old).expect("the file exists");
    disk.rename(&old, &new).expect("the name is unused");
    disk.sync_dir(dir).expect("sync the directory");
    assert_eq!(disk.list(dir).expect("list the directory"), ["other"]);
    handle.read_at(&mut [0; 5], 8190).expect("handles outlive a rename");
    disk.remove(&new).expect("the file exists");
    assert_eq!(disk.remove(&new).expect_err("the file is already removed").kind(), ErrorKind::NotFound);
    disk.sync_dir(dir).expect("sync the directory");
}

fn check_locking<D: Disk>(disk: &D, dir: &Path) {
    let path = dir.join("lock");
    let guard = disk.lock(&path).expect("the lock is free");
    assert_eq!(disk.lock(&path).err().expect("the lock is held").kind(), ErrorKind::WouldBlock);
    drop(guard);
    drop(disk.lock(&path).expect("the lock was released"));
}

#[cfg(test)]
mod tests {
    use crate::disk::{RealDisk, SimDisk};

    #[test]
    fn real_disk_conforms() {
        let dir = tempfile::tempdir().expect("create a temporary directory");
        super::disk(&RealDisk, &dir.path().join("journal"));
    }

    #[test]
    fn simulated_disk_conforms() {
        super::disk(&SimDisk::new(), std::path::Path::new("/journal"));
    }
}
