//! Seeded races between a client, directory loads, external writers, a slow store and power cuts.

use super::store_fixture::{ROOT_MOUNT, StoreFixture, StoreKind, path};
use super::*;
use std::collections::BTreeSet;

/// Number of client operations in one run.
const OPERATIONS: usize = 60;

fn pick<'a>(fixture: &StoreFixture, from: &[&'a str]) -> &'a str {
    let count = u64::try_from(from.len()).expect("small");
    from[usize::try_from(fixture.world.rng.below(count)).expect("small")]
}

fn random_file(fixture: &StoreFixture) -> String {
    format!("{}/{}", pick(fixture, &["/a", "/b", "/a/c"]), pick(fixture, &["f0", "f1", "f2"]))
}

/// Performs one random event that can happen concurrently with the client.
fn random_event(fixture: &mut StoreFixture) {
    match fixture.world.rng.below(60) {
        0..=14 => drop(fixture.deliver()),
        15..=29 => drop(fixture.sync()),
        30..=41 => {
            let choice = fixture.world.rng.next_u64();
            fixture.execute(choice);
        }
        42..=48 => fixture.tick(),
        49..=52 => {
            let name = pick(fixture, &["/", "/a", "/b", "/a/c"]);
            load(fixture, name);
        }
        53 | 54 => {
            let name = random_file(fixture);
            look_up(fixture, &name);
        }
        55..=57 => {
            let key = format!("{}{}", pick(fixture, &["", "a/", "b/", "a/c/"]), pick(fixture, &["x0", "x1"]));
            let content = format!("foreign {}", fixture.world.rng.below(100));
            fixture.put(&key, &content);
        }
        58 => {
            let key = format!("{}{}", pick(fixture, &["", "a/", "b/", "a/c/"]), pick(fixture, &["x0", "x1"]));
            fixture.delete(&key);
        }
        _ => {
            if fixture.world.rng.below(3) == 0 {
                fixture.crash();
            }
        }
    }
}

fn load(fixture: &mut StoreFixture, name: &str) -> Option<Ticket> {
    let resolved = fixture.status(name)?.spot;
    let compare = fixture.world.rng.below(2) == 0;
    Some(fixture.world.request_load(LoadRequest::Directory {
        inode: resolved.inode.id,
        mount: resolved.mount,
        key: resolved.key.to_string(),
        compare,
    }))
}

/// Looks a name up in the store, as a request handler does before it creates or renames anything.
fn look_up(fixture: &mut StoreFixture, name: &str) {
    let resolved =
        meta::resolve(&fixture.world.shared.state.latest(), &Caller::system(), &path(name)).expect("readable");
    let Ok(resolved) = resolved else { return };
    if !resolved.missing.is_empty() {
        let missing: Vec<&str> = resolved.missing.iter().map(Name::as_str).collect();
        let last = resolved.spots.last().expect("a walk begins at /");
        let key = format!("{}{}", last.key, missing.join("/"));
        let is_unloaded_parent =
            last.inode.directory().is_some_and(|directory| !directory.loaded) && missing.len() == 1;
        let directory = is_unloaded_parent.then_some(last.inode.id);
        fixture.world.request_load(LoadRequest::Path { path: path(name), mount: ROOT_MOUNT, key, directory });
    }
}

type Model = BTreeMap<String, String>;

/// Performs one random client operation. Returns false if the chosen operation is not possible now.
fn operate(fixture: &mut StoreFixture, model: &mut Model, number: usize) -> bool {
    let (from, to) = (random_file(fixture), random_file(fixture));
    let operation = fixture.operation();
    match fixture.world.rng.below(10) {
        0..=4 if !model.contains_key(&from) => {
            let content = format!("content {number}");
            look_up(fixture, &from);
            fixture.write(&from, &content, random_event);
            model.insert(from, content);
        }
        5 | 6 if model.contains_key(&from) && !model.contains_key(&to) => {
            // The directory may have disappeared with its last file.
            let parent = path(&to).parent().expect("two levels");
            let op = CreateDirectory { path: parent, recursive: true, allow_exists: true, mode: Mode::new(0o755) };
            let mkdir = fixture.operation();
            fixture
                .submit_with_retries(mkdir, &Op::CreateDirectory(op), random_event)
                .unwrap_or_else(|err| panic!("mkdir: {err}"));
            let op = Op::Rename(Rename { path: path(&from), to: path(&to) });
            match fixture.submit_with_retries(operation, &op, random_event) {
                Ok(_) => {
                    let content = model.remove(&from).expect("the model has the source");
                    model.insert(to, content);
                }
                // A directory of the store disappears when an external writer deletes its last object.
                Err(err) if err.kind() == types::ErrorKind::NotFound => {}
                Err(err) => panic!("mv {from} {to}: {err}"),
            }
        }
        7 if model.contains_key(&from) => {
            let op = Op::Remove(Remove { path: path(&from), recursive: false, goosefs_only: false });
            fixture.submit_with_retries(operation, &op, random_event).unwrap_or_else(|err| panic!("rm {from}: {err}"));
            model.remove(&from);
        }
        8 => {
            let top = pick(fixture, &["/a", "/b", "/a/c"]);
            if fixture.status(top).is_some() {
                let op = Op::Remove(Remove { path: path(top), recursive: true, goosefs_only: false });
                match fixture.submit_with_retries(operation, &op, random_event) {
                    Ok(_) => {}
                    // A load has already removed the directory, which an external writer deleted.
                    Err(err) if err.kind() == types::ErrorKind::NotFound => {}
                    Err(err) => panic!("rm -r {top}: {err}"),
                }
                model.retain(|name, _| !name.starts_with(&format!("{top}/")));
            }
        }
        _ => return false,
    }
    for (name, content) in model.iter() {
        let status = fixture.status(name).unwrap_or_else(|| panic!("{name} with {content:?} is lost"));
        assert!(status.spot.inode.file().is_some_and(|file| file.complete), "{name} is incomplete");
    }
    true
}

fn run(seed: u64, kind: StoreKind) {
    let mut fixture = StoreFixture::new(seed, kind);
    let mut model = Model::new();
    let mut done = 0;
    for number in 0..OPERATIONS {
        done += usize::from(operate(&mut fixture, &mut model, number));
        let violations =
            fixture.world.core.namespace().check_invariants(&fixture.world.shared.state.latest()).expect("readable");
        assert!(violations.is_empty(), "{violations:?}");
    }
    assert!(done >= OPERATIONS / 10, "seed {seed} did {done} operations");
    fixture.settle();
    // Compare every directory with the store, until nothing new turns up.
    for _ in 0..4 {
        let tree = fixture.tree();
        let directories = tree.iter().filter(|status| status.spot.inode.is_directory());
        let mut paths: Vec<String> = directories.map(|status| status.spot.path.as_str().to_owned()).collect();
        paths.push("/".to_owned());
        for name in paths {
            let Some(status) = fixture.status(&name) else { continue };
            let resolved = status.spot;
            fixture.world.request_load(LoadRequest::Directory {
                inode: resolved.inode.id,
                mount: resolved.mount,
                key: resolved.key.to_string(),
                compare: true,
            });
            fixture.settle();
        }
    }
    let (objects, persisted) = (fixture.objects(), fixture.persisted());
    for (name, content) in &model {
        let resolved = fixture.status(name).unwrap_or_else(|| panic!("seed {seed}: {name} is lost")).spot;
        assert_eq!(objects.get(&*resolved.key), Some(content), "seed {seed}: {name} differs from the written content");
    }
    let (keys, names): (BTreeSet<_>, BTreeSet<_>) = (objects.keys().collect(), persisted.keys().collect());
    assert_eq!(names, keys, "seed {seed}, {kind:?}: the namespace differs from the store");
    let client_files = persisted.values().filter(|status| status.spot.path.file_name().starts_with('f')).count();
    assert_eq!(client_files, model.len(), "seed {seed}: a removed or renamed file came back");
}

#[test]
fn loads_and_external_writers_race_with_creates_renames_and_deletes() {
    for seed in 1..=seeds() {
        run(seed, StoreKind::Objects);
        run(seed, StoreKind::Files);
    }
}
