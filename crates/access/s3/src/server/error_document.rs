//! Completes the error documents of `s3s`, which have only a code and a message.

use crate::error::Fields;
use bytes::Bytes;

const END: &[u8] = b"</Error>";

/// Appends `fields` to an error document. The first of each name wins.
pub(super) fn complete(xml: &Bytes, fields: Fields) -> Bytes {
    let Some(start) = xml.strip_suffix(END) else { return xml.clone() };
    let (mut document, mut written) = (start.to_vec(), Vec::new());
    for (name, value) in fields {
        // A character that XML forbids would make the whole error unreadable.
        let is_text = !value.contains(|it: char| it.is_control() || matches!(it, '\u{FFFE}' | '\u{FFFF}'));
        if is_text && !written.contains(&name) {
            let value = quick_xml::escape::partial_escape(value);
            document.extend_from_slice(format!("<{name}>{value}</{name}>").as_bytes());
        }
        written.push(name);
    }
    document.extend_from_slice(END);
    document.into()
}
