//! Lets `./x bench --only prefetch` turn off single kinds of prefetch, to measure what each one gains.
//!
//! This is not a setting. It is in this crate because clients, workers and masters all depend on it.

use std::sync::LazyLock;

/// Lists the kinds that this process must not use, separated by commas.
const VARIABLE: &str = "GOOSEFS_BENCH_PREFETCH_OFF";

const NAMES: &[(&str, PrefetchKind)] = &[
    ("window", PrefetchKind::Window),
    ("runs", PrefetchKind::Runs),
    ("widening", PrefetchKind::Widening),
    ("stream", PrefetchKind::Stream),
    ("chunks", PrefetchKind::Chunks),
    ("dense", PrefetchKind::Dense),
    ("next-blocks", PrefetchKind::NextBlocks),
    ("next-files", PrefetchKind::NextFiles),
    ("preview", PrefetchKind::Preview),
    ("early-read", PrefetchKind::EarlyRead),
    ("list-ahead", PrefetchKind::ListAhead),
];

static DISABLED: LazyLock<Vec<PrefetchKind>> = LazyLock::new(|| parse(&std::env::var(VARIABLE).unwrap_or_default()));

/// A kind of prefetch that has no setting of its own. See `design/prefetching.md`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum PrefetchKind {
    Window,
    Runs,
    Widening,
    Stream,
    Chunks,
    Dense,
    NextBlocks,
    NextFiles,
    Preview,
    EarlyRead,
    ListAhead,
}

impl PrefetchKind {
    /// Returns true unless a benchmark has turned this kind off. The first call reads the environment.
    pub fn is_enabled(self) -> bool {
        !DISABLED.contains(&self)
    }
}

fn parse(list: &str) -> Vec<PrefetchKind> {
    let mut kinds = Vec::new();
    for name in list.split(',').map(str::trim).filter(|name| !name.is_empty()) {
        if let Some((_, kind)) = NAMES.iter().find(|(known, _)| *known == name) {
            tracing::warn!("{} turns off the prefetch {:?}", VARIABLE, name);
            kinds.push(*kind);
        } else {
            let known: Vec<&str> = NAMES.iter().map(|(known, _)| *known).collect();
            tracing::error!("ignoring the unknown kind {:?} in {}; choose from {}", name, VARIABLE, known.join(", "));
        }
    }
    kinds
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_named_kinds_are_turned_off() {
        assert!(parse("").is_empty());
        assert_eq!(parse("runs, next-files,next,"), [PrefetchKind::Runs, PrefetchKind::NextFiles]);
    }
}
