//! Stores a reason in an [`Error`](super::Error) without changing its fields or their values.
//!
//! Released programs match and construct `Error` exhaustively, so it cannot gain a field. Instead, its `verb` points to
//! a copy of the verb that is interned for one reason, and the address of that copy identifies the reason.

use parking_lot::RwLock;
use types::Reason;

struct TaggedVerb {
    verb: &'static str,
    reason: Reason,
}

/// Has one entry for each pair that has occurred. Verbs are literals, which bounds it.
static INTERNED: RwLock<Vec<TaggedVerb>> = RwLock::new(Vec::new());

/// Returns a string equal to `verb`, for which [`reason`] returns `reason`.
pub(crate) fn tag(verb: &'static str, reason: Reason) -> &'static str {
    debug_assert!(!verb.is_empty(), "an empty string has no address of its own");
    let find = |all: &[TaggedVerb]| all.iter().find(|it| it.reason == reason && it.verb == verb).map(|it| it.verb);
    if let Some(tagged) = find(&INTERNED.read()) {
        return tagged;
    }
    let mut all = INTERNED.write();
    find(&all).unwrap_or_else(|| {
        let verb: &'static str = verb.to_owned().leak();
        all.push(TaggedVerb { verb, reason });
        verb
    })
}

/// Returns the reason of a verb that [`tag`] has returned.
pub(super) fn reason(verb: &str) -> Option<Reason> {
    INTERNED.read().iter().find(|it| std::ptr::eq(it.verb, verb)).map(|it| it.reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_verbs_keep_their_own_reasons_and_are_interned_once() {
        let verbs = [tag("read", Reason::Stale), tag("read", Reason::Other), "read"];
        assert_eq!(verbs, ["read"; 3]);
        assert_eq!(verbs.map(reason), [Some(Reason::Stale), Some(Reason::Other), None]);
        assert!(std::ptr::eq(tag("read", Reason::Stale), verbs[0]));
    }
}
