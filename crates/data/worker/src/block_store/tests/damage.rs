//! Tests of corrupt files in a storage directory: the worker repairs them or names them in an error, and never returns
//! wrong bytes or changes identity.

use super::*;
use std::path::Path;
use testkit::TestRng;
use testkit::damage::{Damage, copy_tree, damage};

const BLOCKS: u64 = 6;

fn configs(dir: &Path) -> Vec<DirectoryConfig> {
    ["a", "b"].map(|name| config(dir.join(name).to_str().expect("a plain name"), 16 * MIB)).to_vec()
}

fn length(index: u64) -> u64 {
    1 + index * 70_000
}

fn class(index: u64) -> Class {
    if index.is_multiple_of(2) { Class::Unpersisted } else { Class::Evictable }
}

fn reopen(dir: &Path) -> Result<(BlockStore, Identity), WorkerError> {
    open_at(Arc::new(RealIo), &configs(dir))
}

/// Creates two directories of one worker and writes some blocks to them.
async fn populate(dir: &Path) -> Identity {
    let (store, identity) = reopen(dir).expect("new directories");
    let identity = Identity { worker: Some(types::WorkerId(4)), cluster: Some(types::ClusterId(9)), ..identity };
    store.save_identity(identity).await.expect("written");
    for index in 0..BLOCKS {
        put(&store, block(index), class(index), &pattern(index, length(index))).await.expect("the block fits");
    }
    store.run_maintenance().await;
    identity
}

/// Opens the corrupted directories, reads all blocks and names the outcome. Returns an error for a forbidden outcome.
async fn outcome(dir: &Path, identity: Identity, injected: &Damage) -> Result<&'static str, String> {
    let (store, reopened) = match reopen(dir) {
        Ok(opened) => opened,
        Err(error) => {
            let message = error.sentence();
            let names_directory = message.contains(dir.to_str().expect("a plain name"));
            return if names_directory { Ok("refused") } else { Err(format!("it does not say where: {message}")) };
        }
    };
    if reopened != identity {
        return Err(format!("it is {reopened:?} now"));
    }
    store.check_invariants();
    let mut outcome_name = "unharmed";
    for index in 0..BLOCKS {
        match get(&store, block(index)).await {
            Ok(Ok(bytes)) if bytes == pattern(index, length(index)) => {}
            Ok(Ok(_)) => return Err(format!("wrong bytes of {}", block(index))),
            Ok(Err(_)) if class(index) == Class::Evictable => outcome_name = "a miss",
            // The block was quarantined, which is reported and counted in the metrics.
            Ok(Err(_)) if store.metrics().damaged_blocks.get() > 0 => outcome_name = "set aside",
            Ok(Err(_)) => return Err(format!("the only copy of {} is gone without a word", block(index))),
            Err(error) if injected.file.extension().is_some_and(|outcome_name| outcome_name == "data") => {
                assert_eq!(error.kind(), types::ErrorKind::Corrupt, "{error}");
                outcome_name = "a named loss";
            }
            Err(error) => return Err(error.sentence()),
        }
    }
    Ok(outcome_name)
}

#[tokio::test]
async fn corrupt_file_is_repaired_or_named_in_an_error() {
    let dir = tempfile::tempdir().expect("a directory");
    let original = dir.path().join("whole");
    std::fs::create_dir_all(&original).expect("made");
    let identity = populate(&original).await;
    let mut outcomes: BTreeMap<&str, u64> = BTreeMap::new();
    for seed in 0..2 * testkit::rounds(10) {
        let copy = dir.path().join(format!("seed-{seed}"));
        copy_tree(&original, &copy).expect("copied");
        let injected = damage(&copy, &mut TestRng::new(seed)).expect("files").expect("a non-empty file");
        let outcome_name = outcome(&copy, identity, &injected)
            .await
            .unwrap_or_else(|error| panic!("seed {seed}: {injected}: {error}"));
        *outcomes.entry(outcome_name).or_default() += 1;
        std::fs::remove_dir_all(&copy).expect("removed");
    }
    println!("{outcomes:?}");
}
