//! Generates the crate diagram in ARCHITECTURE.md from the manifests.

use super::Problem;
use super::layers::{Crate, DependencyKind, LAYERS, component_of};
use crate::tree::Tree;
use anyhow::{Context, Result};
use std::collections::BTreeSet;
use std::fmt::Write as _;

const FILE: &str = "ARCHITECTURE.md";
const BEGIN: &str = "<!-- crates:begin -->";
const END: &str = "<!-- crates:end -->";

/// Compares the diagram in the document with the manifests. With `write`, updates it instead.
pub(super) fn check(tree: &Tree, crates: &[Crate], write: bool) -> Result<Vec<Problem>> {
    let problem = |message: &str| Ok(vec![Problem::new(FILE, 0, message)]);
    if !tree.has(FILE) {
        return problem("is missing; it holds the crate diagram");
    }
    let text = tree.text(FILE)?.with_context(|| format!("{FILE} is not UTF-8"))?;
    let Some((before, rest)) = text.split_once(BEGIN) else {
        return problem(&format!("has no line {BEGIN} to start the crate diagram"));
    };
    let Some((_, after)) = rest.split_once(END) else {
        return problem(&format!("has no line {END} to end the crate diagram"));
    };
    let drawn = format!("{before}{BEGIN}\n{}{END}{after}", draw(crates));
    if drawn == text {
        return Ok(Vec::new());
    }
    if write {
        std::fs::write(tree.root().join(FILE), drawn).with_context(|| format!("write {FILE}"))?;
        return Ok(Vec::new());
    }
    problem("the crate diagram is out of date: run cargo xtask tidy --write")
}

/// Renders the product's layers, highest first, and then the layer of the tools. A list of each crate's normal
/// dependencies follows.
fn draw(crates: &[Crate]) -> String {
    let mut out = String::from("```text\n");
    let names = |layer: &'static [&'static str]| {
        let exists = |name: &&str| crates.iter().any(|krate| krate.name == *name);
        layer.iter().copied().filter(exists).collect::<Vec<&str>>()
    };
    let (tools, product) = LAYERS.split_last().expect("there is at least one layer");
    for (layer, crates) in product.iter().rev().chain([tools]) {
        writeln!(out, " {layer:<10} {}", names(crates).join("  ")).expect("writing to a string cannot fail");
    }
    out.push('\n');
    for (_, layer) in product.iter().rev().chain([tools]) {
        for name in names(layer) {
            let parts = crates.iter().filter(|krate| component_of(&krate.name) == name);
            let uses = parts.flat_map(|krate| &krate.dependencies).filter(|(_, kind)| *kind == DependencyKind::Normal);
            let uses: BTreeSet<&str> = uses.map(|(used, _)| component_of(used)).collect();
            let uses: Vec<&str> = uses.into_iter().filter(|used| *used != name).collect();
            let arrow = if uses.is_empty() { String::new() } else { format!("→ {}", uses.join(" ")) };
            writeln!(out, "{}", format!(" {name:<10} {arrow}").trim_end()).expect("writing to a string cannot fail");
        }
    }
    out.push_str("```\n");
    out
}

#[cfg(test)]
mod tests {
    use super::super::layers;
    use super::*;

    const TYPES: (&str, &str) = ("crates/types/Cargo.toml", "[package]\nname = \"types\"\n");
    const PROTO: (&str, &str) =
        ("crates/proto/Cargo.toml", "[package]\nname = \"proto\"\n[dependencies]\ntypes.workspace = true\n");

    fn run(document: &str, write: bool) -> (Vec<Problem>, String) {
        let (tree, _dir) = Tree::fixture(&[TYPES, PROTO, (FILE, document)]);
        let problems = check(&tree, &layers::read(&tree).unwrap(), write).unwrap();
        (problems, tree.text(FILE).unwrap().unwrap())
    }

    #[test]
    fn a_stale_diagram_is_reported_or_regenerated() {
        let old = format!("# Map\n{BEGIN}\nold\n{END}\nmore\n");
        let (problems, untouched) = run(&old, false);
        assert!(problems[0].message.contains("out of date"), "{problems:?}");
        assert_eq!(untouched, old);
        let (problems, drawn) = run(&old, true);
        assert_eq!(problems, []);
        assert!(drawn.starts_with("# Map\n") && drawn.ends_with("\nmore\n"), "{drawn}");
        assert!(drawn.contains(" words      types  proto\n"), "{drawn}");
        assert!(
            drawn.contains(" proto      → types\n types\n") || drawn.contains(" types\n proto      → types\n"),
            "{drawn}"
        );
        assert_eq!(run(&drawn, false).0, []);
    }

    #[test]
    fn missing_markers_are_reported() {
        assert!(run("# Map\n", true).0[0].message.contains(BEGIN));
        assert!(run(BEGIN, true).0[0].message.contains(END));
    }
}
