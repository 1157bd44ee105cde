//! Formats the values of Iceberg's time transforms, which count from 1970, as they appear in directory names.

use jiff::Timestamp;

const EPOCH_YEAR: i64 = 1970;

/// Returns `None` if the value needs no conversion.
pub(super) fn readable(transform: &str, value: &str) -> Option<String> {
    let count = i64::from(value.parse::<i32>().ok()?);
    match transform {
        "year" => Some((EPOCH_YEAR + count).to_string()),
        "month" => Some(format!("{:04}-{:02}", EPOCH_YEAR + count.div_euclid(12), count.rem_euclid(12) + 1)),
        "day" => date(count),
        "hour" => Some(format!("{}-{:02}", date(count.div_euclid(24))?, count.rem_euclid(24))),
        _ => None,
    }
}

pub(super) fn date(days: i64) -> Option<String> {
    let span = jiff::Span::new().try_days(days).ok()?;
    Some(jiff::civil::date(1970, 1, 1).checked_add(span).ok()?.to_string())
}

pub(super) fn timestamp(microseconds: i64) -> Option<String> {
    Some(Timestamp::from_microsecond(microseconds).ok()?.strftime("%Y-%m-%d %H:%M:%S%.f").to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_become_dates() {
        assert_eq!(readable("year", "56").unwrap(), "2026");
        assert_eq!(readable("month", "-1").unwrap(), "1969-12");
        assert_eq!(readable("day", "2932896").unwrap(), "9999-12-31");
        assert_eq!(readable("hour", "498917").unwrap(), "2026-12-01-05");
        assert_eq!(readable("bucket[4]", "3"), None);
        assert_eq!(timestamp(1_500_000).unwrap(), "1970-01-01 00:00:01.5");
    }
}
