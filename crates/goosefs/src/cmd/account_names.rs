//! The one spelling of a colon within a user's or group's name, for all commands and the chart.
//!
//! A plain colon separates fields. `\:` belongs to the name, and so does `\x3a`, which `fs getfacl` prints.

const TYPED: &str = r"\:";
const PRINTED: &str = r"\x3a";

/// Rewrites escaped colons as an ACL spells them, so that each remaining colon is a separator.
pub fn normalize(text: &str) -> String {
    text.replace(TYPED, PRINTED)
}

/// Splits `text` at its separators, and unescapes each name.
pub fn split(text: &str) -> Vec<String> {
    normalize(text).split(':').map(unescape).collect()
}

pub fn unescape(name: &str) -> String {
    normalize(name).replace(PRINTED, ":")
}

pub fn escape(name: &str) -> String {
    name.replace(':', TYPED)
}
