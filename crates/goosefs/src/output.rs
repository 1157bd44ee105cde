//! Formats sizes, times, columns and percentages. Scripts may depend on these formats.

use jiff::Timestamp;
use jiff::tz::TimeZone;
use std::time::Duration;
use types::UnixMs;

pub use types::size;

/// Formats a size with [`size`] if `human` is set, and otherwise as a plain number of bytes.
pub fn size_or_bytes(bytes: u64, human: bool) -> String {
    if human { size(bytes) } else { bytes.to_string() }
}

/// Formats a time with the month first and with milliseconds: `11-22-2026 19:17:39:123`.
pub fn time(timestamp: UnixMs, zone: &TimeZone) -> String {
    match Timestamp::from_millisecond(timestamp.0) {
        Ok(instant) => {
            let local = instant.to_zoned_datetime(zone.clone());
            format!("{}:{:03}", local.strftime("%m-%d-%Y %H:%M:%S"), timestamp.0.rem_euclid(1000))
        }
        // The time is outside the calendar's range, so show the stored value.
        Err(_) => format!("{} ms", timestamp.0),
    }
}

/// Formats a duration as `1 day(s), 2 hour(s), 3 minute(s), and 4 second(s)`.
pub fn uptime(age: Duration) -> String {
    let seconds = age.as_secs();
    let (days, hours, minutes) = (seconds / 86_400, seconds / 3600 % 24, seconds / 60 % 60);
    format!("{days} day(s), {hours} hour(s), {minutes} minute(s), and {} second(s)", seconds % 60)
}

/// Returns `part` as a percentage of `whole`, rounded down. Returns 100 if `whole` is zero.
pub fn percent(part: u64, whole: u64) -> u64 {
    if whole == 0 {
        return 100;
    }
    u64::try_from(u128::from(part) * 100 / u128::from(whole)).expect("the percentage fits in a u64")
}

/// Formats a ratio from 0 to 1 as a percentage, and a missing one as `-`.
pub fn ratio(ratio: Option<f64>) -> String {
    ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{:.0}%", ratio * 100.0))
}

/// Formats microseconds in the largest unit that they reach, up to seconds.
pub fn micros(micros: u64) -> String {
    match micros {
        0 => "0".to_owned(),
        1..1_000 => format!("{micros}us"),
        1_000..1_000_000 => format!("{:.1}ms", micros as f64 / 1e3),
        _ => format!("{:.1}s", micros as f64 / 1e6),
    }
}

/// Formats rows as left-aligned columns that are as wide as their widest cell and two spaces apart. Lines have no
/// trailing whitespace.
pub fn columns(rows: &[Vec<String>]) -> String {
    let escape = |row: &Vec<String>| row.iter().cloned().map(crate::streams::one_line).collect();
    let rows: Vec<Vec<String>> = rows.iter().map(escape).collect();
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|c| c.chars().count()).max();
    let widths: Vec<usize> = (0..).map_while(width).collect();
    let mut out = String::new();
    for row in &rows {
        let mut line = String::new();
        for (column, cell) in row.iter().enumerate() {
            let pad = widths[column] + 2;
            line.push_str(&format!("{cell:<pad$}"));
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_use_the_largest_unit_that_they_reach() {
        for (bytes, expected) in [
            (0, "0B"),
            (1023, "1023B"),
            (1024, "1.00KB"),
            (5632, "5.50KB"),
            ((1 << 20) - 1, "1.00MB"),
            (4_201_308, "4.01MB"),
            (64 << 20, "64.00MB"),
            (5 << 30, "5.00GB"),
            (10 << 30, "10.00GB"),
            (117 << 40, "117.00TB"),
            (6 << 50, "6.00PB"),
        ] {
            assert_eq!(size(bytes), expected);
        }
    }

    #[test]
    fn times_start_with_the_month_and_end_with_milliseconds() {
        let zone = TimeZone::fixed(jiff::tz::offset(8));
        assert_eq!(time(UnixMs(1_763_838_000_007), &zone), "11-23-2025 03:00:00:007");
        assert_eq!(time(UnixMs(i64::MAX), &zone), "9223372036854775807 ms");
        assert_eq!(uptime(Duration::from_secs(93_784)), "1 day(s), 2 hour(s), 3 minute(s), and 4 second(s)");
    }

    #[test]
    fn columns_fit_their_widest_cell() {
        let rows = [["a", "bbb", "c"], ["aaaa", "b", ""]].map(|row| row.map(str::to_owned).to_vec());
        assert_eq!(columns(&rows), "a     bbb  c\naaaa  b\n");
    }

    #[test]
    fn percentages_round_down() {
        assert_eq!([percent(0, 0), percent(1, 3), percent(99, 100), percent(7, 7)], [100, 33, 99, 100]);
    }
}
