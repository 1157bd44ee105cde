//! Object tags. A write carries them among its headers, in the form of S3's `x-amz-tagging`.

use crate::percent;
use std::collections::BTreeMap;

/// Tag values by key.
pub type Tags = BTreeMap<String, String>;

/// The header whose value is the result of [`encode_tags`]. It is absent if there are no tags.
pub const TAGS_HEADER: &str = "x-amz-tagging";
/// Ten tags of the greatest length, with four percent-encoded bytes in each character.
pub(crate) const ENCODED_TAGS_BYTES_MAX: usize = 10 * ((128 + 256) * 12 + 2);

/// Formats tags as a URL query.
pub fn encode_tags(tags: &Tags) -> String {
    let pair = |(key, value): (&String, &String)| [key, value].map(|text| percent::encode(text)).join("=");
    tags.iter().map(pair).collect::<Vec<_>>().join("&")
}

/// Parses a URL query.
pub fn decode_tags(query: &str) -> Tags {
    let decode = |text: &str| percent::decode(&text.replace('+', " "));
    let pairs = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.map(|(key, value)| (decode(key), decode(value))).collect()
}

/// Replaces the tags among `headers`.
pub fn set_tags_header(headers: &mut BTreeMap<String, String>, tags: &Tags) {
    headers.remove(TAGS_HEADER);
    headers.extend((!tags.is_empty()).then(|| (TAGS_HEADER.to_owned(), encode_tags(tags))));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_store_tags() {
        testkit::fuzz::fuzz("store_tags", &[b"a=b+c&%C3%A9=%26%3D%2B&d".to_vec()], |bytes| {
            let mut tags = decode_tags(&String::from_utf8_lossy(bytes));
            tags.remove("");
            assert_eq!(decode_tags(&encode_tags(&tags)), tags);
        });
    }
}
