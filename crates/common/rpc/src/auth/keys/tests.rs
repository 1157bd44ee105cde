use super::*;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use tempfile::TempDir;
use types::ErrorKind;

fn directory() -> TempDir {
    TempDir::new().expect("create a temporary directory")
}

fn transcript() -> Transcript {
    Transcript { versions: (1, 1), cluster: vec![3; 16], incarnation: 7, worker: [1; 32], master: [2; 32] }
}

#[test]
fn key_file_is_private_and_round_trips() {
    let dir = directory();
    let path = dir.path().join("key");
    let key = ClusterKey::create(&path).expect("create the key");
    assert_eq!(fs::metadata(&path).expect("the file exists").permissions().mode() & 0o7777, 0o600);
    let sealed = key.seal(b"hunter2", b"mount-secret");
    let loaded = ClusterKey::load(&path).expect("the file is valid");
    assert_eq!(loaded.open(&sealed, b"mount-secret").expect("the loaded key decrypts").expose(), b"hunter2");
    assert_eq!(ClusterKey::create(&path).expect_err("the existing file is kept").kind(), ErrorKind::AlreadyExists);
    assert!(loaded.open(&sealed, b"mount-secret").is_ok());
}

#[test]
fn each_invalid_key_file_has_a_specific_error() {
    let dir = directory();
    let path = dir.path().join("key");
    let assert_error = |expected_text: &str, kind: ErrorKind| {
        let error = ClusterKey::load(&path).expect_err(expected_text);
        assert!(error.to_string().contains(expected_text), "{error}");
        assert_eq!(error.kind(), kind, "{error}");
    };
    assert_error("does not exist; create it with `goosefs format`", ErrorKind::NotFound);
    ClusterKey::create(&path).expect("create the key");
    let text = fs::read_to_string(&path).expect("the file exists");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).expect("chmod");
    assert_error("(mode 640); make it private: chmod 600", ErrorKind::Denied);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("chmod");
    fs::write(&path, &text[..text.len() - 12]).expect("write");
    assert_error("its key has 62 digits instead of 64", ErrorKind::Corrupt);
    fs::write(&path, "").expect("write");
    assert_error("it does not begin with goosefs-cluster-key-1", ErrorKind::Corrupt);
    fs::write(&path, [0xff, 0xfe]).expect("write");
    assert_error("it is not valid text", ErrorKind::Corrupt);
    fs::write(&path, format!("goosefs-cluster-key-1 {}", "+1".repeat(32))).expect("write");
    assert_error("its key is not hexadecimal", ErrorKind::Corrupt);
    fs::write(&path, format!("{text}more")).expect("write");
    assert_error("its checksum is wrong", ErrorKind::Corrupt);
}

#[test]
fn bit_flips_never_yield_another_key_and_legacy_files_load() {
    let dir = directory();
    let path = dir.path().join("key");
    let key = ClusterKey::create(&path).expect("create the key");
    let text = fs::read(&path).expect("the file exists");
    let is_same_key = |loaded: &ClusterKey| loaded.group_id() == key.group_id();
    for position in 0..text.len() * 8 {
        let mut bytes = text.clone();
        bytes[position / 8] ^= 1 << (position % 8);
        fs::write(&path, &bytes).expect("write");
        match ClusterKey::load(&path) {
            Ok(loaded) => assert!(is_same_key(&loaded), "bit {position}"),
            Err(error) => assert_eq!(error.kind(), ErrorKind::Corrupt, "{error}"),
        }
    }
    let without_checksum = String::from_utf8(text).expect("text").rsplit_once(' ').expect("a checksum").0.to_owned();
    fs::write(&path, format!("{without_checksum}\n")).expect("write");
    assert!(is_same_key(&ClusterKey::load(&path).expect("the first release's format loads")));
}

#[test]
fn sealed_data_opens_only_with_its_key_and_context() {
    let dir = directory();
    let key = ClusterKey::create(&dir.path().join("one")).expect("create the key");
    let other = ClusterKey::create(&dir.path().join("two")).expect("create the key");
    let sealed = key.seal(b"hunter2", b"here");
    assert_ne!(sealed, key.seal(b"hunter2", b"here"), "each sealing uses a new nonce");
    assert!(!sealed.windows(7).any(|window| window == b"hunter2"));
    assert!(key.open(&sealed, b"there").is_err());
    assert!(other.open(&sealed, b"here").is_err());
    for position in 0..sealed.len() {
        let mut damaged = sealed.clone();
        damaged[position] ^= 1;
        assert!(key.open(&damaged, b"here").is_err(), "byte {position}");
        assert!(key.open(&sealed[..position], b"here").is_err(), "cut at {position}");
    }
    assert_eq!(key.open(&key.seal(b"", b""), b"").expect("empty data round-trips").expose(), b"");
    let error = other.open(&sealed, b"here").expect_err("another key");
    assert!(error.to_string().contains("cannot decrypt here: it was sealed with another key"), "{error}");
}

/// The bytes were produced by another implementation of the same standards. Sealed secrets are stored in the journal
/// and in snapshots, so those of older releases must still open.
#[test]
fn golden_sealed_bytes_open() {
    let key = ClusterKey::from_key(Key([9; KEY_BYTES]));
    let sealed = hex("01000102030405060708090a0b549d25d3eca443f6be0237a79fcaeb3ba9e84de02bbb69");
    assert_eq!(key.open(&sealed, b"golden").expect("stored secrets still open").expose(), b"hunter2");
}

fn hex(text: &str) -> Vec<u8> {
    (0..text.len())
        .step_by(2)
        .map(|position| u8::from_str_radix(&text[position..position + 2], 16).expect("hex"))
        .collect()
}

#[test]
fn both_sides_authenticate_and_share_a_session_key() {
    let dir = directory();
    let path = dir.path().join("key");
    let master = ClusterKey::create(&path).expect("create the key").token();
    let worker = WorkerToken::load(&path).expect("a worker can load the cluster key file");
    let exchanged = transcript();
    master
        .verify(Side::Worker, &exchanged, &worker.prove(Side::Worker, &exchanged))
        .expect("the worker's proof is valid");
    worker
        .verify(Side::Master, &exchanged, &master.prove(Side::Master, &exchanged))
        .expect("the master's proof is valid");
    let sealed = master.session(&exchanged).seal(b"secret key", b"mount-3");
    assert_eq!(
        worker.session(&exchanged).open(&sealed, b"mount-3").expect("both sides derive the same key").expose(),
        b"secret key"
    );
    let later = Transcript { worker: [8; 32], ..exchanged };
    assert!(worker.session(&later).open(&sealed, b"mount-3").is_err(), "each session has a different key");
}

#[test]
fn token_file_works_for_a_worker_but_not_a_master() {
    let dir = directory();
    let (key_path, token_path) = (dir.path().join("key"), dir.path().join("token"));
    let key = ClusterKey::create(&key_path).expect("create the key");
    key.token().create(&token_path).expect("create the token file");
    let token = WorkerToken::load(&token_path).expect("the file is valid");
    let exchanged = transcript();
    key.token()
        .verify(Side::Worker, &exchanged, &token.prove(Side::Worker, &exchanged))
        .expect("the token derives from the key");
    assert!(ClusterKey::load(&token_path).is_err());
    assert!(
        !fs::read_to_string(&token_path).expect("the file exists").contains(
            fs::read_to_string(&key_path)
                .expect("the file exists")
                .split(' ')
                .nth(1)
                .expect("the file has a key field")
                .trim_end()
        )
    );
}

#[test]
fn proof_for_another_side_key_or_transcript_is_rejected() {
    let dir = directory();
    let token = ClusterKey::create(&dir.path().join("one")).expect("create the key").token();
    let other = ClusterKey::create(&dir.path().join("two")).expect("create the key").token();
    let exchanged = transcript();
    let proof = token.prove(Side::Worker, &exchanged);
    assert!(token.verify(Side::Master, &exchanged, &proof).is_err(), "a reflected proof is rejected");
    assert!(other.verify(Side::Worker, &exchanged, &proof).is_err());
    assert!(token.verify(Side::Worker, &exchanged, &proof[..31]).is_err());
    assert!(token.verify(Side::Worker, &exchanged, &[]).is_err());
    for changed in [
        Transcript { versions: (1, 2), ..exchanged.clone() },
        Transcript { cluster: vec![4; 16], ..exchanged.clone() },
        Transcript { incarnation: 8, ..exchanged.clone() },
        Transcript { worker: [9; 32], ..exchanged.clone() },
        Transcript { master: [9; 32], ..exchanged.clone() },
    ] {
        assert!(token.verify(Side::Worker, &changed, &proof).is_err(), "{changed:?}");
    }
    let error = token.verify(Side::Master, &exchanged, &proof).expect_err("wrong");
    assert_eq!(
        error.to_string(),
        "the master does not hold this cluster's key: its proof is wrong; give both sides the same key file"
    );
    assert!(Transcript::read_challenge(&[0; 31]).is_err());
    assert_ne!(Transcript::challenge(), Transcript::challenge());
}

#[test]
fn keys_are_not_printed() {
    let dir = directory();
    let key = ClusterKey::create(&dir.path().join("one")).expect("create the key");
    assert_eq!(format!("{key:?} {:?}", key.token()), "ClusterKey(hidden) WorkerToken(hidden)");
}

#[test]
fn peer_token_differs_from_the_worker_token_and_group_id_is_stable() {
    let dir = directory();
    let path = dir.path().join("one");
    let key = ClusterKey::create(&path).expect("create the key");
    let exchanged = transcript();
    let proof = key.peer_token().prove(Side::Worker, &exchanged);
    assert!(key.token().verify(Side::Worker, &exchanged, &proof).is_err());
    assert_eq!(key.group_id(), ClusterKey::load(&path).expect("the key file loads").group_id());
    assert_ne!(key.group_id(), ClusterKey::create(&dir.path().join("two")).expect("create the key").group_id());
}

#[test]
fn fuzz_sealed() {
    let key = ClusterKey::from_key(Key([7; KEY_BYTES]));
    let sealed = key.seal(b"hunter2", b"here");
    testkit::fuzz::fuzz("sealed", std::slice::from_ref(&sealed), |bytes| {
        assert!(key.open(bytes, b"here").is_err() || bytes == sealed, "only the original ciphertext opens");
    });
}
