use super::*;
use crate::ClusterKey;
use std::fs;
use std::path::Path;
use tempfile::TempDir;
use testkit::TestRng;
use testkit::damage::{copy_tree, damage};

fn user(channels: &Channels, id: &str) -> Option<String> {
    channels.user_of(id).map(|user| user.to_string())
}

#[test]
fn channel_survives_its_handshake_and_a_restart() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open(&path).expect("create the file");
    let registration = channels.register("id-1", "ann").expect("the channel id is unused");
    assert_eq!(channels.open_count(), 1);
    drop(registration);
    assert_eq!(channels.open_count(), 0);
    assert_eq!(user(&channels, "id-1").as_deref(), Some("ann"));
    // Reopen without closing, so that the file is in the state that a killed process leaves.
    let reopened = Channels::open(&path).expect("the file is valid");
    assert_eq!(user(&reopened, "id-1").as_deref(), Some("ann"));
    assert_eq!(user(&reopened, "id-2"), None);
}

#[test]
fn open_id_cannot_be_taken_by_another_user() {
    let channels = Channels::in_memory();
    let first = channels.register("id", "ann").expect("the channel id is unused");
    let second = channels.register("id", "ann").expect("the same user may register the id again");
    assert_eq!(channels.register("id", "bob").map(|_| ()), Err(RegisterError::Taken("id".into())));
    drop(first);
    assert_eq!(channels.register("id", "bob").map(|_| ()), Err(RegisterError::Taken("id".into())));
    drop(second);
    let _bob = channels.register("id", "bob").expect("the id was released");
    assert_eq!(user(&channels, "id").as_deref(), Some("bob"));
}

#[test]
fn only_the_newest_channels_are_kept() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open_with(&path, 10).expect("create the file");
    let mut longest = 0;
    for number in 0..100 {
        drop(channels.register(&format!("id-{number}"), "ann").expect("the channel id is unused"));
        longest = longest.max(fs::metadata(&path).expect("the file exists").len());
    }
    assert_eq!(channels.known_count(), 10);
    assert_eq!(user(&channels, "id-89"), None);
    let reopened = Channels::open_with(&path, 10).expect("the file is valid");
    assert_eq!(reopened.known_count(), 10);
    assert_eq!(user(&reopened, "id-90").as_deref(), Some("ann"));
    assert!(longest < 19 + 22 * 20, "{longest} bytes");
}

#[test]
fn asserted_groups_survive_a_restart_and_count_towards_the_capacity() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open_with(&path, 100).expect("create the file");
    let ann = format!("ann\0{}", "34567\n".repeat(1024));
    for number in 0..50 {
        drop(channels.register(&format!("id-{number}"), &ann).expect("the channel id is unused"));
        assert!(fs::metadata(&path).expect("the file exists").len() < 2 * 100 * 400);
    }
    let reopened = Channels::open_with(&path, 100).expect("the file is valid");
    assert_eq!((channels.known_count(), reopened.known_count()), (4, 4));
    assert_eq!(user(&reopened, "id-49"), Some(ann));
}

#[test]
fn latest_user_of_an_id_wins() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open(&path).expect("create the file");
    drop(channels.register("id", "ann").expect("the channel id is unused"));
    drop(channels.register("id", "bob").expect("the channel id is unused"));
    assert_eq!(user(&Channels::open(&path).expect("the file is valid"), "id").as_deref(), Some("bob"));
}

#[test]
fn torn_tail_is_dropped_at_any_length() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open(&path).expect("create the file");
    drop(channels.register("id-1", "ann").expect("the channel id is unused"));
    let first_record_end = fs::read(&path).expect("the file exists").len();
    drop(channels.register("id-2", "bob").expect("the channel id is unused"));
    let intact = fs::read(&path).expect("the file exists");
    for len in 0..intact.len() {
        fs::write(&path, &intact[..len]).expect("write");
        let reopened = Channels::open(&path).expect("a torn file is not an error");
        assert_eq!(reopened.known_count(), usize::from(len >= first_record_end), "cut at {len}");
        // A record appended after recovery must be readable.
        drop(reopened.register("id-3", "cy").expect("the channel id is unused"));
        assert_eq!(
            user(&Channels::open(&path).expect("the file is valid"), "id-3").as_deref(),
            Some("cy"),
            "cut at {len}"
        );
    }
}

#[test]
fn loading_stops_at_a_corrupt_record() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    let channels = Channels::open(&path).expect("create the file");
    drop(channels.register("id-1", "ann").expect("the channel id is unused"));
    let first_record_end = fs::read(&path).expect("the file exists").len();
    drop(channels.register("id-2", "bob").expect("the channel id is unused"));
    let mut bytes = fs::read(&path).expect("the file exists");
    bytes[first_record_end + 9] ^= 4;
    fs::write(&path, &bytes).expect("write");
    assert_eq!(Channels::open(&path).expect("the file is valid").known_count(), 1);
}

#[test]
fn foreign_file_is_not_overwritten() {
    let dir = TempDir::new().expect("create a temporary directory");
    let path = dir.path().join("channels");
    fs::write(&path, "precious words of somebody else").expect("write");
    let error = Channels::open(&path).expect_err("the file is not a channel file");
    assert!(error.to_string().contains("is not a channel file of this release; move it away"), "{error}");
    assert_eq!(fs::read(&path).expect("the file exists"), b"precious words of somebody else");
}

/// Loads the channel file and the key file that masters and workers keep beside their data. Errors: the message with
/// which one is rejected.
fn load_files(dir: &Path) -> Result<(Arc<Channels>, ClusterKey), String> {
    let channels = Channels::open(&dir.join("channels")).map_err(|error| error.to_string())?;
    let key = ClusterKey::load(&dir.join("key")).map_err(|error| error.to_string())?;
    Ok((channels, key))
}

#[test]
fn corruption_is_reported_or_loses_channels_but_never_changes_a_user() {
    let dir = TempDir::new().expect("create a temporary directory");
    let intact = dir.path().join("whole");
    fs::create_dir_all(&intact).expect("create the directory");
    let key = ClusterKey::create(&intact.join("key")).expect("create the file");
    let channels = Channels::open(&intact.join("channels")).expect("create the file");
    for number in 0..50 {
        drop(channels.register(&format!("id-{number}"), &format!("user-{number}")).expect("the channel id is unused"));
    }
    let (mut rejected, mut forgotten) = (0, 0);
    for seed in 0..10 * testkit::rounds(10) {
        let copy = dir.path().join(format!("seed-{seed}"));
        copy_tree(&intact, &copy).expect("copied");
        let corruption =
            damage(&copy, &mut TestRng::new(seed)).expect("the files can be modified").expect("some file is not empty");
        match load_files(&copy) {
            Err(error) => {
                assert!(
                    error.contains(copy.to_str().expect("the path is UTF-8")),
                    "{corruption}: the error does not name the file: {error}"
                );
                rejected += 1;
            }
            Ok((channels, loaded)) => {
                assert!(loaded.group_id() == key.group_id(), "{corruption}: a different key was loaded");
                let users = (0..50).map(|number| (user(&channels, &format!("id-{number}")), format!("user-{number}")));
                for (loaded, expected) in users {
                    assert!(
                        loaded.as_ref().is_none_or(|loaded| *loaded == expected),
                        "{corruption}: {loaded:?} for {expected}"
                    );
                    forgotten += u64::from(loaded.is_none());
                }
                // The registry must also accept new channels.
                drop(channels.register("later", "ann").expect("the channel id is unused"));
                assert_eq!(user(&channels, "later").as_deref(), Some("ann"));
            }
        }
        fs::remove_dir_all(&copy).expect("removed");
    }
    assert!(rejected > 0 && forgotten > 0, "{rejected} are refused, {forgotten} are forgotten");
}
