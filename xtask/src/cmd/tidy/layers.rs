//! Checks crate layering: a crate may depend only on lower layers.

use super::Problem;
use crate::tree::Tree;
use anyhow::{Context, Result};
use toml::{Table, Value};

/// The layers and their crates, lowest first.
pub(super) const LAYERS: [(&str, &[&str]); 7] = [
    ("words", &["types", "proto", "durable"]),
    ("cores", &["meta", "tier", "placement", "pki"]),
    ("plumbing", &["rpc", "journal", "store", "ufs", "sharedlog", "election", "kerberos", "tables", "oidc"]),
    ("access", &["client", "settings"]),
    ("roles", &["master", "worker", "fuse", "s3", "relay", "csi"]),
    ("binary", &["goosefs", "hadoop", "python"]),
    ("beside", &["sim", "testkit", "demo", "bench", "xtask"]),
];

/// The layers inside the master, lowest first. The crates of one layer compile side by side.
const MASTER_LAYERS: [&[&str]; 8] = [
    &["master-shared"],
    &["master-core", "master-ufs"],
    &["master-driver"],
    &["master-fs", "master-ha"],
    &["master-background", "master-admin"],
    &["master-service"],
    &["master-ui"],
    &["master"],
];

/// The allowed dependencies within one layer.
const SAME_LAYER_EXCEPTIONS: [(&str, &str); 5] =
    [("proto", "types"), ("sharedlog", "ufs"), ("sharedlog", "journal"), ("settings", "client"), ("kerberos", "rpc")];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum DependencyKind {
    /// A normal or build dependency.
    Normal,
    /// A dependency of tests only.
    Dev,
}

/// A workspace crate.
#[derive(Debug)]
pub(super) struct Crate {
    pub(super) name: String,
    /// The crate's directory, relative to the root.
    pub(super) dir: String,
    /// The workspace crates that this crate depends on.
    pub(super) dependencies: Vec<(String, DependencyKind)>,
}

/// Reads the workspace crates from their manifests.
pub(super) fn read(tree: &Tree) -> Result<Vec<Crate>> {
    let mut manifests = Vec::new();
    for file in tree.files().filter(|file| file.ends_with("/Cargo.toml")) {
        let text = tree.text(file)?.with_context(|| format!("{file} is not UTF-8"))?;
        let manifest: Table = text.parse().with_context(|| format!("parse {file}"))?;
        let name = manifest.get("package").and_then(|package| package.get("name")).and_then(Value::as_str);
        if let Some(name) = name {
            let dir = file.trim_end_matches("/Cargo.toml").to_owned();
            manifests.push((name.to_owned(), dir, manifest));
        }
    }
    let members: Vec<String> = manifests.iter().map(|(name, ..)| name.clone()).collect();
    let crates = manifests.into_iter().map(|(name, dir, manifest)| {
        let mut dependencies = dependencies_in(&manifest);
        dependencies.retain(|(dependency, _)| members.contains(dependency));
        dependencies.sort_by(|a, b| a.0.cmp(&b.0));
        Crate { name, dir, dependencies }
    });
    Ok(crates.collect())
}

/// Returns all dependencies in a manifest, or in one of its target tables.
fn dependencies_in(table: &Table) -> Vec<(String, DependencyKind)> {
    let mut all = Vec::new();
    for (key, kind) in [
        ("dependencies", DependencyKind::Normal),
        ("build-dependencies", DependencyKind::Normal),
        ("dev-dependencies", DependencyKind::Dev),
    ] {
        for (name, value) in table.get(key).and_then(Value::as_table).into_iter().flatten() {
            let package = value.get("package").and_then(Value::as_str).unwrap_or(name);
            all.push((package.to_owned(), kind));
        }
    }
    let targets = table.get("target").and_then(Value::as_table).into_iter().flatten();
    all.extend(targets.filter_map(|(_, target)| target.as_table()).flat_map(dependencies_in));
    all
}

pub(super) fn check(crates: &[Crate]) -> Vec<Problem> {
    let mut problems = Vec::new();
    for krate in crates {
        let manifest = format!("{}/Cargo.toml", krate.dir);
        if layer_of(&krate.name).is_none() {
            let message = format!("the crate {} has no layer: assign one in xtask/src/cmd/tidy/layers.rs", krate.name);
            problems.push(Problem::new(&manifest, 0, message));
            continue;
        }
        for (dependency, kind) in &krate.dependencies {
            if let Some(reason) = violation(&krate.name, dependency, *kind) {
                problems.push(Problem::new(
                    &manifest,
                    0,
                    format!("{} must not use {dependency}: {reason}", krate.name),
                ));
            }
        }
    }
    problems
}

fn layer_of(name: &str) -> Option<usize> {
    LAYERS.iter().position(|(_, crates)| crates.contains(&component_of(name)))
}

fn master_layer_of(name: &str) -> Option<usize> {
    MASTER_LAYERS.iter().position(|crates| crates.contains(&name))
}

/// Returns the name under which [`LAYERS`] lists a crate. All crates of the master count as `master`.
pub(super) fn component_of(name: &str) -> &str {
    if master_layer_of(name).is_some() { "master" } else { name }
}

/// Returns the reason why `from` may not depend on `to`. Returns `None` if it may, or if `to` has no layer, which is
/// reported separately.
fn violation(from: &str, to: &str, kind: DependencyKind) -> Option<String> {
    match (master_layer_of(from), master_layer_of(to)) {
        (Some(from_layer), Some(to_layer)) => {
            let is_allowed = to_layer < from_layer || (to_layer == from_layer && kind == DependencyKind::Dev);
            return (!is_allowed).then(|| "a layer of the master may use only lower layers".into());
        }
        (None, Some(_)) if to != "master" => return Some("it is internal to the master".into()),
        _ => {}
    }
    let (to_layer, from_layer) = (layer_of(to)?, layer_of(from)?);
    let name = |layer: usize| LAYERS[layer].0;
    match (from, to) {
        ("bench", "xtask") => None,
        (_, "xtask" | "bench" | "demo") => Some("no crate may depend on the build tools".into()),
        ("bench" | "demo", _) => None,
        ("xtask", _) if kind == DependencyKind::Normal => Some("every test run would wait for it to be rebuilt".into()),
        // A crate's tests may depend on the crate itself to enable other features.
        _ if from == to && kind == DependencyKind::Dev => None,
        (_, "testkit") if kind == DependencyKind::Dev => None,
        (_, "testkit") => Some("it is for tests, the demo and the benches (make it a dev-dependency)".into()),
        ("testkit", _) if name(to_layer) != "words" => Some("testkit may depend only on the basic types".into()),
        _ if SAME_LAYER_EXCEPTIONS.contains(&(from, to)) || to_layer < from_layer => None,
        _ if to_layer == from_layer => {
            Some(format!("both are {}, and a layer may use only lower layers", name(from_layer)))
        }
        _ => Some(format!("{} are below {}; a layer may use only lower layers", name(from_layer), name(to_layer))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(manifests: &[(&str, &str)]) -> Vec<String> {
        let files: Vec<(String, String)> = manifests
            .iter()
            .map(|(name, rest)| {
                (format!("crates/{name}/Cargo.toml"), format!("[package]\nname = \"{name}\"\n{rest}\n"))
            })
            .collect();
        let files: Vec<(&str, &str)> = files.iter().map(|(name, text)| (name.as_str(), text.as_str())).collect();
        let (tree, _dir) = Tree::fixture(&files);
        check(&read(&tree).unwrap()).into_iter().map(|problem| problem.message).collect()
    }

    const TYPES: (&str, &str) = ("types", "");

    #[test]
    fn downward_and_listed_dependencies_are_allowed() {
        let proto = ("proto", "[dependencies]\ntypes.workspace = true");
        let meta = ("meta", "[dependencies]\ntypes = { path = \"../types\" }\nserde = \"1\"");
        let store = (
            "store",
            "[dependencies]\nmeta.workspace = true\n[dev-dependencies]\ntestkit.workspace = true\nstore.path = \".\"",
        );
        let testkit = ("testkit", "[dependencies]\ntypes.workspace = true");
        let xtask = ("xtask", "[dev-dependencies]\ntestkit.workspace = true");
        let bench = ("bench", "[dependencies]\nstore.workspace = true\ntestkit.workspace = true\nxtask.path = 'x'");
        assert_eq!(problems(&[TYPES, proto, meta, store, testkit, xtask, bench]), [""; 0]);
    }

    #[test]
    fn the_test_runner_may_not_depend_on_the_product() {
        let found = problems(&[TYPES, ("xtask", "[dependencies]\ntypes.workspace = true")]);
        assert_eq!(found, ["xtask must not use types: every test run would wait for it to be rebuilt"]);
    }

    #[test]
    fn upward_and_same_layer_dependencies_are_rejected() {
        let up = problems(&[TYPES, ("types", "[dependencies]\nmeta.workspace = true"), ("meta", "")]);
        assert!(up[0].contains("types must not use meta: words are below cores"), "{up:?}");
        let master = ("master", "[dev-dependencies]\nworker.workspace = true");
        let sideways = problems(&[master, ("worker", "")]);
        assert!(sideways[0].contains("both are roles"), "{sideways:?}");
        let hidden = ("meta", "[target.'cfg(unix)'.dependencies]\nother = { package = \"store\", path = \"x\" }");
        assert_eq!(problems(&[hidden, ("store", "")]).len(), 1);
    }

    #[test]
    fn tools_and_test_crates_stay_out_of_the_product() {
        let uses_testkit = ("meta", "[dependencies]\ntestkit.workspace = true");
        let uses_xtask = ("tier", "[dev-dependencies]\nxtask.workspace = true");
        let testkit_uses_meta = ("testkit", "[dependencies]\nmeta.workspace = true");
        let found = problems(&[uses_testkit, uses_xtask, testkit_uses_meta, ("xtask", "")]);
        assert_eq!(found.len(), 3, "{found:?}");
    }

    #[test]
    fn the_layers_of_the_master_are_ordered_and_private() {
        let found = problems(&[
            ("master-ufs", ""),
            ("master-core", "[dependencies]\nmaster-ufs.workspace = true"),
            ("master-driver", "[dependencies]\nmaster-core.workspace = true"),
            ("sim", "[dependencies]\nmaster-core.workspace = true"),
        ]);
        let expected = [
            "master-core must not use master-ufs: a layer of the master may use only lower layers",
            "sim must not use master-core: it is internal to the master",
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn a_new_crate_needs_a_layer() {
        assert!(problems(&[("unknown", "")])[0].contains("has no layer"));
    }
}
