//! Formats values and addresses as plain text.

use super::layout;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::time::Duration;

pub use types::{printable, size as bytes};

const ESCAPED_IN_QUERY: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'_').remove(b'.');
pub const HIDDEN: &str = "******";
/// Shown for a value that does not exist.
pub const NONE: &str = "–";

/// Builds an address from a fixed path and the parameters that are not empty.
pub fn link(path: &str, parameters: &[(&str, &str)]) -> String {
    link_keeping(path, None, parameters)
}

/// Like [`link`], but also keeps the other parameters of `query`.
pub fn link_keeping(path: &str, query: Option<&str>, parameters: &[(&str, &str)]) -> String {
    let is_replaced = |pair: &str| parameters.iter().any(|(name, _)| pair.split('=').next() == Some(*name));
    let kept = query.unwrap_or_default().split('&').filter(|pair| !pair.is_empty() && !is_replaced(pair));
    let added = parameters.iter().filter(|(_, value)| !value.is_empty());
    let added = added.map(|(name, value)| format!("{name}={}", escape(value)));
    let pairs: Vec<String> = kept.map(str::to_owned).chain(added).collect();
    if pairs.is_empty() { path.to_owned() } else { format!("{path}?{}", pairs.join("&")) }
}

/// Percent-encodes the value of a parameter or a cookie.
pub fn escape(value: &str) -> String {
    utf8_percent_encode(value, ESCAPED_IN_QUERY).to_string()
}

pub fn file_link(path: &str) -> String {
    link(layout::FILES.path, &[("path", path)])
}

pub fn job_link(id: u64) -> String {
    link(layout::JOBS.path, &[("job", &id.to_string())])
}

/// Hides the user name and password of every URL in `text`.
pub fn without_userinfo(text: &str) -> String {
    let mut parts = text.split("://");
    let mut hidden = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let authority = part.split(|c: char| c == '/' || c.is_whitespace()).next().unwrap_or_default();
        // In Azure's addresses, the container takes the place of the user.
        let is_container =
            ["abfss", "abfs", "az"].iter().any(|scheme| hidden.ends_with(scheme)) && !authority.contains(':');
        hidden.push_str("://");
        match authority.rfind('@').filter(|_| !is_container) {
            Some(at) => hidden.extend([HIDDEN, &part[at..]]),
            None => hidden.push_str(part),
        }
    }
    hidden
}

/// Returns the largest binary unit that does not exceed `bytes`, and its size.
pub fn byte_unit(bytes: f64) -> (&'static str, f64) {
    let mut unit = ("B", 1.0);
    for name in ["KB", "MB", "GB", "TB", "PB"] {
        if bytes >= unit.1 * 1024.0 {
            unit = (name, unit.1 * 1024.0);
        }
    }
    unit
}

/// Groups digits by thousands.
pub fn count(count: u64) -> String {
    if count < 1000 { count.to_string() } else { format!("{},{:03}", self::count(count / 1000), count % 1000) }
}

/// Returns "1 file" or "2 files".
pub fn counted(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", count(number), if number == 1 { "" } else { "s" })
}

pub fn percent(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| NONE.to_owned(), |ratio| format!("{:.1}%", ratio * 100.0))
}

/// Formats an amount of money. Shows fractions of a cent for the small amounts of a short period.
pub fn money(amount: f64, currency: &str) -> String {
    let amount = if amount.abs() < 0.000_05 { 0.0 } else { amount };
    let decimals = if amount != 0.0 && amount.abs() < 0.1 { 4 } else { 2 };
    format!("{amount:.decimals$} {currency}")
}

pub fn duration(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ 0..120 => format!("{seconds} s"),
        seconds @ 120..7200 => format!("{} min", seconds / 60),
        seconds @ 7200..172_800 => format!("{} h", seconds / 3600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

/// Formats a time in UTC.
pub fn time(unix_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(unix_ms).ok().filter(|_| unix_ms != 0);
    time.map_or_else(|| NONE.to_owned(), |time| time.strftime("%Y-%m-%d %H:%M:%S").to_string())
}

/// Turns a constant such as `NOT_PERSISTED` into "Not persisted".
pub fn label(constant: &str) -> String {
    let mut label = constant.to_ascii_lowercase().replace('_', " ");
    if let Some(first) = label.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    label
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_numbers() {
        assert_eq!([7, 1000, 1_002_003].map(count), ["7", "1,000", "1,002,003"]);
        assert_eq!([-1e-6, -0.0123, 12.5].map(|amount| money(amount, "USD")), ["0.00 USD", "-0.0123 USD", "12.50 USD"]);
    }

    #[test]
    fn hides_credentials_in_urls() {
        let text = "http://ann:p@ss@h:1/a@b, s3://bucket/x@y or ann@example.org";
        assert_eq!(without_userinfo(text), "http://******@h:1/a@b, s3://bucket/x@y or ann@example.org");
    }

    #[test]
    fn fuzz_web_link() {
        let samples = ["/a b/c+d&path=e#f", "/%41\r\n\u{202e}", "x://a@b"];
        testkit::fuzz::fuzz("web_link", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
            let path = format!("/{}", String::from_utf8_lossy(&bytes[..bytes.len().min(types::MAX_PATH_BYTES)]));
            let uri = file_link(&path).parse().expect("a valid address");
            let query = axum::extract::Query::<crate::visit::Parameters>::try_from_uri(&uri).expect("a valid query");
            assert_eq!(query.path, path);
            assert!(!printable(&without_userinfo(&path)).contains(char::is_control));
        });
    }
}
