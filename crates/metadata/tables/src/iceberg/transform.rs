//! Parses Iceberg's partition transforms, and formats their values as they appear in directory names.

use crate::partition::Transform;
use crate::value::Kind;
use jiff::SignedDuration;

const EPOCH_YEAR: i64 = 1970;

pub(super) fn parse(name: &str, source_type: &str) -> Transform {
    let width = name.strip_prefix("truncate[").and_then(|rest| rest.strip_suffix(']')?.parse().ok());
    // Binary values are kept as escaped text, which has another length.
    if let Some(width) = width.filter(|_| !matches!(source_type, "binary" | "")) {
        let scale = source_type.split([',', ')']).nth(1).and_then(|scale| scale.trim().parse().ok());
        return Transform::Truncate { width, scale: scale.unwrap_or(0) };
    }
    match name {
        "identity" => Transform::Identity,
        "year" => Transform::Year,
        "month" => Transform::Month,
        "day" => Transform::Day,
        "hour" => Transform::Hour,
        other => Transform::Opaque(other.to_owned()),
    }
}

/// Returns the type of the transform's formatted values.
pub(super) fn kind(transform: &Transform, source_type: &str) -> Kind {
    match transform {
        Transform::Opaque(name) if name.starts_with("bucket[") => Kind::Number,
        Transform::Opaque(_) => Kind::Text,
        _ => Kind::of(source_type),
    }
}

/// Converts a count since 1970. Returns `None` if the value needs no conversion.
pub(super) fn readable(transform: &Transform, value: &str) -> Option<String> {
    let count = i64::from(value.parse::<i32>().ok()?);
    match transform {
        Transform::Year => Some((EPOCH_YEAR + count).to_string()),
        Transform::Month => Some(format!("{:04}-{:02}", EPOCH_YEAR + count.div_euclid(12), count.rem_euclid(12) + 1)),
        Transform::Day => date(count),
        Transform::Hour => Some(format!("{}-{:02}", date(count.div_euclid(24))?, count.rem_euclid(24))),
        Transform::Identity | Transform::Truncate { .. } | Transform::Opaque(_) => None,
    }
}

pub(super) fn date(days: i64) -> Option<String> {
    let span = jiff::Span::new().try_days(days).ok()?;
    Some(jiff::civil::date(1970, 1, 1).checked_add(span).ok()?.to_string())
}

pub(super) fn timestamp(microseconds: i64) -> Option<String> {
    let epoch = jiff::civil::date(1970, 1, 1).at(0, 0, 0, 0);
    Some(
        epoch.checked_add(SignedDuration::from_micros(microseconds)).ok()?.strftime("%Y-%m-%d %H:%M:%S%.f").to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_become_dates() {
        assert_eq!(readable(&Transform::Year, "56").unwrap(), "2026");
        assert_eq!(readable(&Transform::Month, "-1").unwrap(), "1969-12");
        assert_eq!(readable(&Transform::Day, "2932896").unwrap(), "9999-12-31");
        assert_eq!(readable(&Transform::Hour, "498917").unwrap(), "2026-12-01-05");
        assert_eq!(readable(&parse("bucket[4]", "int"), "3"), None);
        assert_eq!(timestamp(1_500_000).unwrap(), "1970-01-01 00:00:01.5");
    }
}
