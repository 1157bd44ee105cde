use super::*;
use crate::budget::BUFFER_BYTES;
use crate::worker::assembly::tests::Parts;
use futures::FutureExt;
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::time::{Duration, SystemTime};
use types::Clock;
use ufs::{Key, UploadRecord};

#[test]
fn uploads_leave_most_of_the_budget_to_readers() {
    let budget = Budget::new(64 * BUFFER_BYTES);
    let uploads = Uploads::new(Path::new("unused"), Arc::clone(&budget));
    let reserved: Vec<_> = std::iter::from_fn(|| uploads.try_reserve(BUFFER_BYTES)).collect();
    assert_eq!(budget.held_bytes(), 24 * BUFFER_BYTES);
    assert!(budget.acquire(40 * BUFFER_BYTES).now_or_never().is_some());
    drop(reserved);
    assert_eq!(budget.held_bytes(), 0);
}

#[test]
fn overflowing_parts_take_allocated_disk_space_within_a_bound_and_no_memory() {
    let work = tempfile::tempdir().expect("a directory");
    let budget = Budget::new(32 * BUFFER_BYTES);
    let uploads = Uploads::new(work.path(), Arc::clone(&budget));
    let disk = uploads.spill_file().expect("a file");
    let space = fstatvfs(&disk).expect("its space");
    if rpc::is_in_memory(&disk) || space.f_bavail * space.f_frsize < 2 * FREE_DISK_BYTES_MIN {
        return testkit::skip("the temporary directory is not on a disk with free space");
    }
    let overflow = || std::iter::from_fn(|| uploads.overflow_file(8 * BUFFER_BYTES)).collect::<Vec<_>>();
    let parts = overflow();
    assert_eq!(parts.len(), 8);
    assert!(parts[0].file.metadata().expect("its size").blocks() * 512 >= 8 * BUFFER_BYTES);
    assert_eq!(budget.held_bytes(), 0);
    drop(parts);
    assert_eq!(overflow().len(), 8);
}

#[tokio::test(start_paused = true)]
async fn one_part_at_a_time_uses_the_disks_reserve_and_only_if_none_is_being_sent() {
    let uploads = Uploads::new(Path::new("unused"), Budget::new(0));
    assert!(uploads.try_use_reserve());
    assert!(!uploads.try_use_reserve());
    tokio::time::advance(RESERVE_TURN).await;
    assert!(uploads.try_use_reserve(), "the writer of the first part is idle");
    let sending = uploads.begin_sending();
    assert!(!uploads.try_use_reserve());
    drop(sending);
    assert!(uploads.try_use_reserve());
}

#[test]
fn parts_do_not_overflow_into_a_tmpfs() {
    let Ok(work) = tempfile::tempdir_in("/dev/shm") else { return testkit::skip("there is no /dev/shm") };
    assert!(Uploads::new(work.path(), Budget::new(32 * BUFFER_BYTES)).overflow_file(BUFFER_BYTES).is_none());
}

#[tokio::test]
async fn cleanup_skips_the_records_of_running_uploads() {
    let (parts, work) = (Parts::new(|under| under), tempfile::tempdir().expect("a directory"));
    let uploads = Arc::new(Uploads::new(work.path(), Budget::new(0)));
    let key = Key::parse("a").expect("a key");
    let recorded = || -> Vec<String> {
        let files = fs::read_dir(&uploads.dir).expect("created").flatten().flat_map(|file| fs::read(file.path()));
        files.flat_map(|bytes| serde_json::from_slice::<UploadRecord>(&bytes)).map(|record| record.id).collect()
    };
    let [running, crashed] = [(); 2].map(|()| uploads.options(MountId(1)).log.expect("set"));
    running.begun(&key, "running").await.expect("recorded");
    crashed.begun(&key, "crashed").await.expect("recorded");
    drop(crashed);
    assert_eq!(recorded().len(), 2);
    assert!(uploads.clean(&parts.assembly.service.writes.mounts, rpc::SystemClock.unix()).await);
    assert_eq!(recorded(), ["running"]);
    running.ended(&key, "running").await;
    assert!(recorded().is_empty());
}

#[tokio::test]
async fn old_temporary_files_are_swept_after_a_restart_and_recent_ones_stay() {
    let [work, base] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let uri = format!("file://{}", base.path().display());
    let local = ufs::open(&uri, &BTreeMap::new(), &BTreeMap::new()).expect("a local store");
    let front = Arc::clone(&local);
    let parts = Parts::new(move |_| Arc::clone(&front));
    let (mounts, now) = (&parts.assembly.service.writes.mounts, rpc::SystemClock.unix());
    let uploads = Arc::new(Uploads::new(work.path(), Budget::new(0)));
    let begin = async || {
        let mut writer =
            local.write(&Key::parse("a").expect("a key"), uploads.options(MountId(1))).await.expect("open");
        writer.write(vec![0; 2 << 20].into()).await.expect("written");
        writer
    };
    let _crashed = begin().await;
    assert!(uploads.clean(mounts, now).await);
    let leftover = fs::read_dir(base.path()).expect("readable").flatten().next().expect("still recent").path();
    let two_days_ago = SystemTime::now() - Duration::from_secs(48 * 3600);
    File::open(&leftover).and_then(|file| file.set_modified(two_days_ago)).expect("our own file");
    let mut running = begin().await;

    assert!(Uploads::new(work.path(), Budget::new(0)).clean(mounts, now).await);
    assert!(!leftover.exists());
    running.finish().await.expect("its temporary file stayed");
}
