//! Suggests the closest known key by edit distance.

/// Returns the candidate with the smallest edit distance to `word`. Returns `None` if that distance exceeds both 2 and
/// a third of the word's length, because the user is then unlikely to have meant it.
///
/// Cost: one distance per candidate, each `word.len() × candidate.len()` steps.
pub fn nearest<'a>(word: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let bound = (word.len() / 3).max(2);
    candidates
        .map(|candidate| (strsim::osa_distance(word, candidate), candidate))
        .filter(|(d, _)| *d <= bound)
        .min()
        .map(|(_, c)| c)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn far_away_words_are_not_suggested() {
        let keys = ["goosefs.master.rpc.port", "goosefs.worker.rpc.port"];
        assert_eq!(nearest("goosefs.master.rcp.port", keys.into_iter()), Some("goosefs.master.rpc.port"));
        assert_eq!(nearest("completely.different", keys.into_iter()), None);
    }
}
