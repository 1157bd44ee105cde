//! Parsers for sizes, durations, booleans, ratios and addresses, shared by all setting sources and the defaults.

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::time::Duration;

/// The type of a setting's value.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    /// A size with base 1024: `64MB`, `1.5GiB`, `1048576`.
    Bytes,
    /// A duration such as `10s` or `5min`. A bare number is milliseconds, and -1 disables the feature.
    Duration,
    Bool,
    /// A whole number within `[min, max]`.
    Int {
        min: i64,
        max: i64,
    },
    /// A fraction between 0 and 1.
    Ratio,
    /// A number of 1 or more.
    Factor,
    /// An amount of money, 0 or more.
    Price,
    /// A short name, with the characters of a Kubernetes label. It may be empty.
    Label,
    Text,
    /// A file or directory; `~` is the home directory.
    Path,
    /// Values separated by commas. A leading `~` in a value is the home directory.
    List,
    /// `host:port` pairs separated by commas.
    Addresses,
    /// One of these words; case is ignored.
    Choice(&'static [&'static str]),
    /// One of these class names, optionally qualified with a package. Case is ignored.
    Class(&'static [&'static str]),
}

const LABEL_BYTES_MAX: usize = 63;
/// A port a server may listen on; 0 lets the system choose.
pub const PORT: Kind = Kind::Int { min: 0, max: 65_535 };
/// Any non-negative integer.
pub const COUNT: Kind = Kind::Int { min: 0, max: i64::MAX };

/// A parsed and validated value.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    Bytes(u64),
    /// `None` means that the setting is disabled with -1.
    Duration(Option<Duration>),
    Bool(bool),
    Int(i64),
    /// A ratio, factor or price.
    Ratio(f64),
    Text(String),
    List(Vec<String>),
    Addresses(Vec<(String, u16)>),
}

impl Kind {
    /// Parses and validates `text`. On failure, returns the description from [`Kind::expected`].
    pub fn parse(self, text: &str) -> Result<Value, String> {
        let text = text.trim();
        let parsed = match self {
            Kind::Bytes => bytes(text).map(Value::Bytes),
            Kind::Duration => duration(text).map(Value::Duration),
            Kind::Bool => parse_bool(text).map(Value::Bool),
            Kind::Int { min, max } => text.parse().ok().filter(|number| (min..=max).contains(number)).map(Value::Int),
            Kind::Ratio => text.parse().ok().filter(|ratio| (0.0..=1.0).contains(ratio)).map(Value::Ratio),
            Kind::Factor => text.parse().ok().filter(|factor| (1.0..=1e9).contains(factor)).map(Value::Ratio),
            Kind::Price => text.parse().ok().filter(|price| (0.0..=1e9).contains(price)).map(Value::Ratio),
            Kind::Label => is_label(text).then(|| Value::Text(text.to_owned())),
            Kind::Text => Some(Value::Text(text.to_owned())),
            Kind::Path => Some(Value::Text(expand_home(text))),
            Kind::List => Some(Value::List(items(text).map(expand_home).collect())),
            Kind::Addresses => items(text).map(address).collect::<Option<_>>().map(Value::Addresses),
            Kind::Choice(words) => choice(words, text),
            Kind::Class(words) => choice(words, text.rsplit('.').next().unwrap_or(text)),
        };
        parsed.ok_or_else(|| self.expected())
    }

    /// Describes a valid value of this kind for an error message, as in "a size such as 64MB".
    pub fn expected(self) -> String {
        match self {
            Kind::Bytes => "a size such as 64MB, 1.5GB or 1048576 (units B, KB, MB, GB, TB, PB; base 1024)".into(),
            Kind::Duration => {
                "a duration such as 500ms, 10s, 5min, 2h or 1d (a bare number is milliseconds, -1 disables)".into()
            }
            Kind::Bool => "true or false".into(),
            Kind::Int { min, max } => match (min, max) {
                (0, i64::MAX) => "a whole number, 0 or more".into(),
                (min, i64::MAX) => format!("a whole number, {min} or more"),
                (min, max) => format!("a whole number from {min} to {max}"),
            },
            Kind::Ratio => "a number from 0 to 1".into(),
            Kind::Factor => "a number, 1 or more".into(),
            Kind::Price => "a price such as 0.01, without a currency".into(),
            Kind::Label => format!("a name of up to {LABEL_BYTES_MAX} letters, digits, dots, hyphens and underscores"),
            Kind::Text => "text".into(),
            Kind::Path => "a path".into(),
            Kind::List => "values separated by commas".into(),
            Kind::Addresses => "addresses such as host1:9200,host2:9200".into(),
            Kind::Choice(words) | Kind::Class(words) => format!("one of {}", words.join(", ")),
        }
    }

    /// Returns the kind's one-word name for the settings reference.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Bytes => "bytes",
            Kind::Duration => "duration",
            Kind::Bool => "bool",
            Kind::Int { .. } => "int",
            Kind::Ratio => "ratio",
            Kind::Factor => "factor",
            Kind::Price => "price",
            Kind::Label | Kind::Text => "string",
            Kind::Path => "path",
            Kind::List => "list",
            Kind::Addresses => "addresses",
            Kind::Choice(_) | Kind::Class(_) => "enum",
        }
    }
}

fn is_label(text: &str) -> bool {
    text.len() <= LABEL_BYTES_MAX && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte))
}

fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn choice(words: &[&str], text: &str) -> Option<Value> {
    words.iter().find(|word| word.eq_ignore_ascii_case(text)).map(|word| Value::Text((*word).to_owned()))
}

fn parse_bool(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" => Some(true),
        "false" => Some(false),
        _ => None,
    }
}

/// Splits text such as `12.5MB` into its number and its unit in lower case.
fn number_and_unit(text: &str) -> Option<(f64, String)> {
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.').unwrap_or(text.len());
    let number: f64 = text[..end].parse().ok()?;
    Some((number, text[end..].trim().to_ascii_lowercase()))
}

/// Parses a size in bytes. Units have base 1024, so `KB`, `KiB`, `Ki` and `K` are equivalent. Returns `None` if `text`
/// is not a size or exceeds 2⁶³ − 1.
pub fn bytes(text: &str) -> Option<u64> {
    if let Ok(whole) = text.parse::<u64>() {
        return (whole <= i64::MAX.cast_unsigned()).then_some(whole);
    }
    let (number, unit) = number_and_unit(text)?;
    let shift = match unit.as_str() {
        "" | "b" => 0,
        "k" | "kb" | "ki" | "kib" => 10,
        "m" | "mb" | "mi" | "mib" => 20,
        "g" | "gb" | "gi" | "gib" => 30,
        "t" | "tb" | "ti" | "tib" => 40,
        "p" | "pb" | "pi" | "pib" => 50,
        _ => return None,
    };
    let bytes = number * f64::from(1_u32 << (shift % 30)) * if shift >= 30 { 1_073_741_824.0 } else { 1.0 };
    // The cast saturates and drops a fraction of a byte; the bound keeps both harmless.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss)]
    (bytes < 9.2e18).then_some(bytes as u64)
}

/// Parses a duration, which may have several parts, as `1h30m` has. Returns `Some(None)` for -1, which disables a
/// setting, and `None` if `text` is not a duration.
pub fn duration(text: &str) -> Option<Option<Duration>> {
    if text == "-1" {
        return Some(None);
    }
    let is_same_part = |left: &u8, right: &u8| !(left.is_ascii_alphabetic() && right.is_ascii_digit());
    let parts: Vec<&[u8]> = text.as_bytes().chunk_by(is_same_part).collect();
    // The last number of `1h30` is not meant as milliseconds.
    if text.is_empty() || (parts.len() > 1 && !text.ends_with(char::is_alphabetic)) {
        return None;
    }
    let ms: f64 = parts.into_iter().map(|part| milliseconds(str::from_utf8(part).ok()?)).sum::<Option<_>>()?;
    // The result is limited to about a thousand years, so the conversion cannot panic.
    (ms <= 3.2e13).then(|| Some(Duration::from_secs_f64(ms / 1000.0)))
}

fn milliseconds(text: &str) -> Option<f64> {
    let (number, unit) = number_and_unit(text)?;
    let unit_ms = match unit.as_str() {
        "" | "ms" | "millisecond" | "milliseconds" => 1.0,
        "s" | "sec" | "second" | "seconds" => 1000.0,
        "m" | "min" | "minute" | "minutes" => 60_000.0,
        "h" | "hr" | "hour" | "hours" => 3_600_000.0,
        "d" | "day" | "days" => 86_400_000.0,
        _ => return None,
    };
    Some(number * unit_ms)
}

/// Parses `host:port`, with `[...]` around an IPv6 host. Returns `None` if the host or the port is missing or invalid.
pub fn address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    let host = super::network::without_brackets(host);
    if host.is_empty() || host.contains(['/', ' ']) {
        return None;
    }
    Some((host.to_owned(), port.parse().ok()?))
}

/// Makes a local path absolute and removes `.`, `..` and redundant slashes.
///
/// Symbolic links are resolved only before a `..`, so that the path recorded for a root store stays as the user wrote
/// it.
pub fn absolute_path(path: &Path) -> std::io::Result<PathBuf> {
    let mut clean = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        if component == Component::ParentDir {
            clean = clean.join(component).canonicalize()?;
        } else {
            clean.push(component);
        }
    }
    Ok(clean)
}

pub(super) fn expand_home(text: &str) -> String {
    match (text.strip_prefix('~'), std::env::var("HOME")) {
        (Some(rest), Ok(home)) if rest.is_empty() || rest.starts_with('/') => format!("{home}{rest}"),
        _ => text.to_owned(),
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Value::Bytes(bytes) => write!(f, "{bytes}"),
            Value::Duration(None) => f.write_str("-1"),
            Value::Duration(Some(time)) => write!(f, "{}ms", time.as_millis()),
            Value::Bool(on) => write!(f, "{on}"),
            Value::Int(number) => write!(f, "{number}"),
            Value::Ratio(ratio) => write!(f, "{ratio}"),
            Value::Text(text) => f.write_str(text),
            Value::List(items) => f.write_str(&items.join(",")),
            Value::Addresses(addresses) => {
                let texts: Vec<_> = addresses.iter().map(|(host, port)| format!("{host}:{port}")).collect();
                f.write_str(&texts.join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_spellings_of_kubernetes_and_rclone_are_accepted() {
        assert_eq!(bytes("10Gi"), Some(10 << 30));
        assert_eq!(duration("1h30m"), duration("90min"));
        assert_eq!(duration("5m0s"), Some(Some(Duration::from_secs(300))));
        assert_eq!(duration("1h30"), None);
    }

    #[test]
    fn sizes_use_base_1024() {
        for (text, expected) in [
            ("0", Some(0)),
            ("1048576", Some(1 << 20)),
            ("64MB", Some(64 << 20)),
            ("64 MiB", Some(64 << 20)),
            ("1.5k", Some(1536)),
            ("2GB", Some(2 << 30)),
            ("7TB", Some(7 << 40)),
            ("1PB", Some(1 << 50)),
            ("-1", None),
            ("12 parsecs", None),
            ("9223372036854775808", None),
            ("9999PB", None),
            ("", None),
        ] {
            assert_eq!(bytes(text), expected, "{text}");
        }
    }

    #[test]
    fn bare_durations_are_milliseconds_and_minus_one_disables() {
        for (text, expected_ms) in [
            ("250", Some(Some(250))),
            ("10sec", Some(Some(10_000))),
            ("5min", Some(Some(300_000))),
            ("2h", Some(Some(7_200_000))),
            ("1day", Some(Some(86_400_000))),
            ("0.5s", Some(Some(500))),
            ("-1", Some(None)),
            ("-2", None),
            ("soon", None),
            ("99999999999d", None),
        ] {
            assert_eq!(duration(text).map(|t| t.map(|t| t.as_millis())), expected_ms, "{text}");
        }
    }

    #[test]
    fn addresses_need_a_port() {
        assert_eq!(address("h1:9200"), Some(("h1".into(), 9200)));
        assert_eq!(address("[::1]:9200"), Some(("::1".into(), 9200)));
        assert_eq!(address("h1"), None);
        assert_eq!(address("h1:99999"), None);
        assert_eq!(address(":9200"), None);
    }

    #[test]
    fn parse_errors_describe_the_expected_value() {
        assert_eq!(Kind::Bool.parse("yes"), Err("true or false".into()));
        assert_eq!(PORT.parse("70000"), Err("a whole number from 0 to 65535".into()));
        assert_eq!(Kind::Choice(&["LRU", "RANDOM"]).parse("FIFO"), Err("one of LRU, RANDOM".into()));
        assert_eq!(Kind::Choice(&["LRU", "RANDOM"]).parse("lru"), Ok(Value::Text("LRU".into())));
        assert_eq!(
            Kind::Class(&["LRUAnnotator"]).parse("com.example.LRUAnnotator"),
            Ok(Value::Text("LRUAnnotator".into()))
        );
        assert_eq!(Kind::Class(&["LRUAnnotator"]).parse("LRU"), Err("one of LRUAnnotator".into()));
        assert_eq!(Kind::Ratio.parse("1.1"), Err("a number from 0 to 1".into()));
        assert_eq!(Kind::Factor.parse("2.5"), Ok(Value::Ratio(2.5)));
        assert_eq!(Kind::Factor.parse("0.5"), Err("a number, 1 or more".into()));
        assert_eq!(Kind::Factor.parse("NaN"), Err("a number, 1 or more".into()));
    }

    #[test]
    fn fuzz_setting() {
        const KINDS: [Kind; 8] = [
            Kind::Bytes,
            Kind::Duration,
            Kind::Bool,
            Kind::Int { min: 0, max: i64::MAX },
            Kind::Ratio,
            Kind::List,
            Kind::Addresses,
            Kind::Choice(&["ROCKS", "HEAP"]),
        ];
        let samples = ["64MB", "1.5GB", "10s", "-1", "true", "0.5", "a,b", "h:9200,[::1]:9201", "HEAP"];
        testkit::fuzz::fuzz("setting", &samples.map(|text| text.as_bytes().to_vec()), |bytes| {
            let text = String::from_utf8_lossy(bytes);
            for kind in KINDS {
                if let Ok(Value::Int(number)) = kind.parse(&text) {
                    assert!(number >= 0, "a parsed integer is within its bounds");
                }
            }
        });
    }
}
