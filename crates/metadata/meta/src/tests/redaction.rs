//! [`Op::redact`] erases the secrets of every operation, and nothing else.

use super::samples::{NUMBER, samples};
use crate::*;

#[test]
fn only_secrets_are_erased() {
    let mut erased_count = 0;
    for sample in samples::<Op>() {
        let mut op = sample.value;
        let original = format!("{op:?}");
        let mut expected = original.clone();
        for field in ["secret: ", "hash: ", r#"secrets: {"text": "#, r#"secrets: Some({"text": "#] {
            expected = expected.replace(&format!("{field}[{NUMBER}]"), &format!("{field}[]"));
        }
        erased_count += usize::from(expected != original);
        op.redact();
        assert_eq!(format!("{op:?}"), expected);
        // The debug format hides a session id, but `readJournal` serializes it.
        if let Op::Session(id, _) = op {
            assert_eq!(id.0, 0);
        }
    }
    assert!(erased_count > 0, "the samples hold secrets");
}
