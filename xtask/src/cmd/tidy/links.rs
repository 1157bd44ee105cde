//! Checks the relative links and heading anchors in Markdown files.

use super::Problem;
use crate::tree::Tree;
use anyhow::Result;
use pulldown_cmark::{Event, Options, Parser, Tag, TagEnd};
use std::collections::BTreeSet;

/// The start of `docs/reference/cli.md`. Its links are relative to that page, and are checked there.
const CLI_FRAGMENT: &str = "crates/goosefs/src/cmd/docs/cli_head.md";

pub(super) fn check(tree: &Tree) -> Result<Vec<Problem>> {
    let mut problems = Vec::new();
    for file in tree.files().filter(|file| file.ends_with(".md") && *file != CLI_FRAGMENT) {
        let text = tree.text(file)?.unwrap_or_default();
        for (event, range) in parse(&text).into_offset_iter() {
            if let Event::Start(Tag::Link { dest_url, link_type, .. } | Tag::Image { dest_url, link_type, .. }) = event
                && link_type != pulldown_cmark::LinkType::Email
                && let Some(cause) = broken_link_reason(tree, file, &dest_url)?
            {
                let line = text[..range.start].matches('\n').count() + 1;
                problems.push(Problem::new(file, line, format!("broken link to {dest_url}: {cause}")));
            }
        }
    }
    Ok(problems)
}

fn parse(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

fn broken_link_reason(tree: &Tree, file: &str, link: &str) -> Result<Option<&'static str>> {
    if link.contains("://") || link.starts_with("mailto:") {
        return Ok(None);
    }
    let (path, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = match file.rsplit_once('/') {
        _ if path.is_empty() => file.to_owned(),
        Some((dir, _)) if !path.starts_with('/') => format!("{dir}/{path}"),
        _ => path.trim_start_matches('/').to_owned(),
    };
    if !tree.has(&target) {
        return Ok(Some("no such file"));
    }
    if anchor.is_empty() || !target.ends_with(".md") {
        return Ok(None);
    }
    let anchors = anchors(&tree.text(&target)?.unwrap_or_default());
    Ok((!anchors.contains(anchor)).then_some("no such heading"))
}

/// Returns the anchors that GitHub generates for the headings. Repeated headings get the suffixes `-1`, `-2` and so on.
fn anchors(text: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in parse(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(part) | Event::Code(part) => heading.push_str(&part),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let numbered = (1..).map(|n| format!("{slug}-{n}"));
                let unused = [slug.clone()].into_iter().chain(numbered).find(|anchor| !anchors.contains(anchor));
                anchors.extend(unused);
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::*;

    fn problems(page: &str) -> Vec<String> {
        let other = "# 1. Build with `./x`\n## Limits\n## Limits\n```sh\n# comment\n```\n";
        let (tree, _dir) = Tree::fixture(&[("other.md", other), ("a/lib.rs", ""), ("a/page.md", page)]);
        check(&tree).unwrap().iter().map(Problem::to_string).collect()
    }

    #[test]
    fn valid_links_external_links_and_code_are_accepted() {
        let page = "# Top\n[a](#top) [b](../other.md#1-build-with-x) [c](/other.md#limits-1 'title') [d](lib.rs#L1)\n\
                    [e](../a/) [f](https://example.com/gone.md) <ann@example.com> `[g](gone.md)`";
        assert_eq!(problems(page), [""; 0]);
    }

    #[test]
    fn missing_files_and_headings_are_reported_with_their_line() {
        for (page, expected) in [
            ("[a](other.md)", "other.md: no such file"),
            ("![a](gone.png)", "gone.png: no such file"),
            ("[a][b]\n\n[b]: gone.md", "gone.md: no such file"),
            ("[two\nlines](#limits)", "#limits: no such heading"),
            ("[a](../other.md#limits-2)", "../other.md#limits-2: no such heading"),
            ("[a](../other.md#comment)", "../other.md#comment: no such heading"),
        ] {
            assert_eq!(problems(&format!("# Top\n{page}")), [format!("a/page.md:2: broken link to {expected}")]);
        }
    }
}
