//! Chooses partitions by comparisons and by rank.

use crate::{Error, Result};
use percent_encoding::percent_decode_str;
use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::collections::BTreeSet;
use std::fmt;

/// Hive's spelling of a null partition value, which is used for all formats.
const NULL: &str = "__HIVE_DEFAULT_PARTITION__";
const FRACTION_DIGITS: usize = 18;
/// An operator comes before those that are a prefix of it.
const OPERATORS: [(&str, &[Ordering]); 8] = [
    (">=", &[Greater, Equal]),
    ("<=", &[Less, Equal]),
    ("!=", &[Less, Greater]),
    ("<>", &[Less, Greater]),
    ("==", &[Equal]),
    ("=", &[Equal]),
    (">", &[Greater]),
    ("<", &[Less]),
];

/// The default selects every partition.
#[derive(Clone, Debug, Default)]
pub struct Selection {
    /// A partition must satisfy all conditions of at least one filter.
    filters: Vec<Vec<Condition>>,
    latest: Option<usize>,
    rank_columns: Vec<String>,
}

#[derive(Clone, Debug)]
struct Condition {
    column: String,
    accepted: &'static [Ordering],
    operand: Value,
}

/// The column values of one partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PartitionKey(pub Vec<Cell>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cell {
    column: String,
    value: Value,
}

/// Numbers sort after text, so that a stray partition such as `day=tmp` is not later than `day=20261201`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Value {
    Null,
    Text(String),
    Number { scaled: i128, text: String },
}

impl Selection {
    /// Parses filters such as `day>=2026-12-01/region=eu`. Of their matches, `latest` keeps those with the greatest
    /// distinct values of `rank_columns`, which default to all partition columns.
    pub fn parse(filters: &[String], latest: Option<u32>, rank_columns: &[String]) -> Result<Selection> {
        if latest == Some(0) {
            return Err(Error::invalid("--latest must be positive"));
        }
        let parse_filter = |filter: &String| filter.split('/').map(Condition::parse).collect::<Result<Vec<_>>>();
        Ok(Selection {
            filters: filters.iter().map(parse_filter).collect::<Result<_>>()?,
            latest: latest.map(|count| count as usize),
            rank_columns: rank_columns.to_vec(),
        })
    }

    /// Returns the selected partitions in ascending order. `columns` are the table's current partition columns.
    pub(crate) fn apply<T>(
        &self,
        columns: &[String],
        mut partitions: Vec<(PartitionKey, T)>,
    ) -> Result<Vec<(PartitionKey, T)>> {
        self.check_columns(columns)?;
        partitions.retain(|(key, _)| self.matches(key));
        if let Some(count) = self.latest {
            let ranked = if self.rank_columns.is_empty() { columns } else { self.rank_columns.as_slice() };
            let ranks: BTreeSet<_> = partitions.iter().map(|(key, _)| key.rank(ranked)).collect();
            if let Some(lowest) = ranks.iter().nth_back(count - 1) {
                partitions.retain(|(key, _)| key.rank(ranked) >= *lowest);
            }
        }
        partitions.sort_by(|a, b| a.0.cmp(&b.0));
        Ok(partitions)
    }

    fn matches(&self, key: &PartitionKey) -> bool {
        self.filters.is_empty() || self.filters.iter().any(|filter| filter.iter().all(|it| it.matches(key)))
    }

    fn check_columns(&self, columns: &[String]) -> Result<()> {
        let mut named = self.filters.iter().flatten().map(|condition| &condition.column).chain(&self.rank_columns);
        let Some(unknown) = named.find(|name| !columns.iter().any(|column| column.eq_ignore_ascii_case(name))) else {
            return Ok(());
        };
        let known = if columns.is_empty() { "none".to_owned() } else { columns.join(", ") };
        Err(Error::invalid(format!("{unknown} is not a partition column; the table has {known}")))
    }
}

impl Condition {
    fn parse(text: &str) -> Result<Condition> {
        let malformed = || Error::invalid(format!("{text:?} is not a comparison such as 'day>=2026-12-01', in quotes"));
        let (column, rest) = text.split_at(text.find(['=', '<', '>', '!']).ok_or_else(malformed)?);
        let (symbol, accepted) = OPERATORS.into_iter().find(|it| rest.starts_with(it.0)).ok_or_else(malformed)?;
        let operand = rest[symbol.len()..].trim();
        if column.trim().is_empty() || operand.is_empty() || operand.contains(['=', '<', '>']) {
            return Err(malformed());
        }
        let operand = operand.strip_prefix('\'').and_then(|it| it.strip_suffix('\'')).unwrap_or(operand);
        Ok(Condition { column: unescape(column.trim()), accepted, operand: Value::new(Some(unescape(operand))) })
    }

    fn matches(&self, key: &PartitionKey) -> bool {
        // Files from before the column was added to an Iceberg table's partitioning may hold any value.
        let Some(value) = key.value(&self.column) else { return true };
        let ordering = match (value, &self.operand) {
            (Value::Null, Value::Null) => Equal,
            (Value::Null, _) => return false,
            (_, Value::Null) => Greater,
            (Value::Number { scaled: left, .. }, Value::Number { scaled: right, .. }) => left.cmp(right),
            (left, right) => left.text().cmp(right.text()),
        };
        self.accepted.contains(&ordering)
    }
}

impl PartitionKey {
    /// Parses a Hive partition name, such as `day=2026-12-01/time=10%3A00`.
    pub(crate) fn parse(name: &str) -> PartitionKey {
        let pairs = name.split('/').filter_map(|pair| pair.split_once('='));
        PartitionKey(pairs.map(|(column, value)| Cell::new(&unescape(column), Some(unescape(value)))).collect())
    }

    fn value(&self, column: &str) -> Option<&Value> {
        self.0.iter().find(|cell| cell.column.eq_ignore_ascii_case(column)).map(|cell| &cell.value)
    }

    fn rank(&self, columns: &[String]) -> Vec<Option<Value>> {
        columns.iter().map(|column| self.value(column).cloned()).collect()
    }
}

/// The text is a filter that selects the partition.
impl fmt::Display for PartitionKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pair = |cell: &Cell| format!("{}={}", escape(&cell.column), escape(cell.value.text()));
        out.write_str(&self.0.iter().map(pair).collect::<Vec<_>>().join("/"))
    }
}

impl Cell {
    pub(crate) fn new(column: &str, value: Option<String>) -> Cell {
        Cell { column: column.to_owned(), value: Value::new(value) }
    }
}

impl Value {
    fn new(text: Option<String>) -> Value {
        let Some(text) = text.filter(|text| !text.is_empty() && text != NULL) else { return Value::Null };
        let (whole, fraction) = text.split_once('.').unwrap_or((&text, ""));
        let is_decimal = whole.ends_with(|it: char| it.is_ascii_digit()) && fraction.len() <= FRACTION_DIGITS;
        match format!("{whole}{fraction:0<FRACTION_DIGITS$}").parse() {
            Ok(scaled) if is_decimal => Value::Number { scaled, text },
            _ => Value::Text(text),
        }
    }

    fn text(&self) -> &str {
        match self {
            Value::Null => NULL,
            Value::Text(text) | Value::Number { text, .. } => text,
        }
    }
}

pub(crate) fn unescape(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn escape(text: &str) -> String {
    let mut escaped = String::new();
    for letter in text.chars() {
        if letter.is_ascii_control() || "%/=<>!'".contains(letter) {
            escaped += &format!("%{:02X}", u32::from(letter));
        } else {
            escaped.push(letter);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITIONS: &str = "d=10/r=eu d=9/r=eu d=10/r=us d=-1.5/r=a%2Fb d=__HIVE_DEFAULT_PARTITION__/r=x";

    fn select(partitions: &str, filters: &str, latest: Option<u32>, by: &str) -> Result<String> {
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let keys = partitions.split(' ').map(|name| (PartitionKey::parse(name), ())).collect();
        let selected = Selection::parse(&words(filters), latest, &words(by))?.apply(&words("d r"), keys)?;
        Ok(selected.iter().map(|(key, ())| key.to_string()).collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn filters_compare_numbers_by_value_and_skip_nulls() {
        for (filters, expected) in [
            ("d>9", "d=10/r=eu d=10/r=us"),
            ("D=09", "d=9/r=eu"),
            ("d<0", "d=-1.5/r=a%2Fb"),
            ("d>=9/r!='eu'", "d=10/r=us"),
            ("r=us d=9", "d=9/r=eu d=10/r=us"),
        ] {
            assert_eq!(select(PARTITIONS, filters, None, "").unwrap(), expected);
        }
        for name in PARTITIONS.split(' ') {
            assert_eq!(select(PARTITIONS, name, None, "").unwrap(), name);
        }
        assert_eq!(select("d=2025-12-31 d=2026-01-01 r=x", "d>=2026", None, "").unwrap(), "d=2026-01-01 r=x");
    }

    #[test]
    fn latest_counts_distinct_values_after_filtering() {
        assert_eq!(select(PARTITIONS, "", Some(1), "").unwrap(), "d=10/r=us");
        assert_eq!(select(PARTITIONS, "", Some(1), "d").unwrap(), "d=10/r=eu d=10/r=us");
        assert_eq!(select(PARTITIONS, "r=eu", Some(7), "").unwrap(), "d=9/r=eu d=10/r=eu");
    }

    #[test]
    fn mistakes_are_refused() {
        for filter in ["d", "=1", "d=", "d=>1", "d=1,r=eu", "d!1", "other=1"] {
            assert!(select(PARTITIONS, filter, None, "").is_err(), "{filter}");
        }
        assert!(select(PARTITIONS, "", Some(0), "").is_err());
        assert!(select(PARTITIONS, "", Some(1), "other").is_err());
    }

    #[test]
    fn fuzz_partition_filter() {
        testkit::fuzz::fuzz("partition_filter", &[b"d>=-1.5/r!='a%2F' d<3".to_vec()], |bytes| {
            let selected = select(PARTITIONS, &String::from_utf8_lossy(bytes), Some(2), "");
            assert!(selected.unwrap_or_default().split(' ').count() <= 2);
        });
    }
}
