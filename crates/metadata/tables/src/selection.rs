//! Chooses partitions by comparisons and by rank.

use crate::partition::{Cell, Column, NULL, PartitionKey, Partitioning, unescape};
use crate::value::Value;
use crate::{Error, Result};
use std::cmp::Ordering::{self, Equal, Greater, Less};
use std::collections::BTreeSet;
use std::mem::discriminant;
use std::ops::RangeInclusive;
use std::sync::Arc;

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
    operand: String,
    is_quoted: bool,
}

/// A condition on a column of one table.
struct Predicate {
    column: Arc<Column>,
    accepted: &'static [Ordering],
    /// The values of the source column that the operand stands for.
    operand: RangeInclusive<Value>,
    /// As in Spark and Hive, a number without quotes is compared by value with the numbers in a string column.
    number: Option<Value>,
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

    /// Returns the selected partitions in ascending order.
    pub(crate) fn apply<T>(
        &self,
        partitioning: &Partitioning,
        mut partitions: Vec<(PartitionKey, T)>,
    ) -> Result<Vec<(PartitionKey, T)>> {
        let mut filters: Vec<Vec<Predicate>> = Vec::new();
        for filter in &self.filters {
            filters.push(filter.iter().map(|it| it.bind(partitioning, &partitions)).collect::<Result<_>>()?);
        }
        if !filters.is_empty() {
            partitions.retain(|(key, _)| filters.iter().any(|filter| filter.iter().all(|it| it.matches(key))));
        }
        let named = self.rank_columns.iter().map(|name| find(partitioning, name)).collect::<Result<Vec<_>>>()?;
        if let Some(count) = self.latest {
            let ranked = if named.is_empty() { &partitioning.current } else { &named };
            let ranks: BTreeSet<_> =
                partitions.iter().map(|(key, _)| rank(key, ranked, RangeInclusive::start)).collect();
            if let Some(lowest) = ranks.iter().nth_back(count - 1) {
                // A coarser partition that starts earlier may also hold rows of the latest ones.
                partitions.retain(|(key, _)| rank(key, ranked, RangeInclusive::end) >= *lowest);
            }
        }
        partitions.sort_by_cached_key(|(key, _)| rank(key, &partitioning.current, RangeInclusive::start));
        Ok(partitions)
    }
}

fn rank(
    key: &PartitionKey,
    columns: &[Arc<Column>],
    bound: fn(&RangeInclusive<Value>) -> &Value,
) -> Vec<Option<Value>> {
    columns.iter().map(|column| key.ranks(column).map(|ranks| bound(&ranks).clone())).collect()
}

fn find(partitioning: &Partitioning, name: &str) -> Result<Arc<Column>> {
    partitioning.find(name).ok_or_else(|| {
        let names: Vec<&str> = partitioning.current.iter().map(|column| column.name.as_str()).collect();
        let known = if names.is_empty() { "none".to_owned() } else { names.join(", ") };
        Error::invalid(format!("{name} is not a partition column; the table has {known}"))
    })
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
        let quoted = operand.strip_prefix('\'').and_then(|it| it.strip_suffix('\''));
        let operand = unescape(quoted.unwrap_or(operand));
        Ok(Condition { column: unescape(column.trim()), accepted, operand, is_quoted: quoted.is_some() })
    }

    /// Refuses an operand that does not have the column's type, unless a stray partition has that value.
    fn bind<T>(&self, partitioning: &Partitioning, partitions: &[(PartitionKey, T)]) -> Result<Predicate> {
        let column = find(partitioning, &self.column)?;
        let text = &self.operand;
        let is_present =
            || partitions.iter().any(|(key, _)| key.cells(&column).any(|it| it.text.as_ref() == Some(text)));
        let value = match column.kind.parse(text) {
            _ if text == NULL => Value::Null,
            Some(value) => value,
            None if is_present() => Value::Text(text.clone()),
            None => {
                return Err(Error::invalid(format!(
                    "{} takes {}, not {text:?}",
                    column.name,
                    column.kind.description()
                )));
            }
        };
        let number = number_in_text(&value).filter(|_| !self.is_quoted);
        Ok(Predicate { operand: column.range(value), column, accepted: self.accepted, number })
    }
}

impl Predicate {
    /// Returns whether the partition may hold a matching row. One without a cell for the column may hold any value.
    fn matches(&self, key: &PartitionKey) -> bool {
        key.cells(&self.column).all(|cell| self.matches_cell(cell))
    }

    fn matches_cell(&self, cell: &Cell) -> bool {
        let value = cell.value();
        if let Some(operand) = self.number.as_ref().filter(|_| cell.column.transform == self.column.transform)
            && let Some(number) = number_in_text(&value)
        {
            return self.accepted.contains(&number.cmp(operand));
        }
        let first = self.operand.start();
        let last = self.operand.end();
        // Engines read a stray value as null, which satisfies no comparison with a regular value.
        if value < *first && discriminant(&value) != discriminant(first) {
            return false;
        }
        let range = cell.column.range(value);
        self.accepted.iter().any(|ordering| match ordering {
            Less => range.start() < first,
            Equal => range.start() <= last && range.end() >= first,
            Greater => range.end() > last,
        })
    }
}

fn number_in_text(value: &Value) -> Option<Value> {
    let rank = matches!(value, Value::Text(_)).then(|| value.clone().into_rank());
    rank.filter(|rank| matches!(rank, Value::Number(_)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::value::Kind;

    const PARTITIONS: &str = "d=10/r=eu d=9/r=eu d=10/r=us d=-1.5/r=a%2Fb d=__HIVE_DEFAULT_PARTITION__/r=x";

    fn select(partitions: &str, filters: &str, latest: Option<u32>, by: &str) -> Result<String> {
        select_typed(Kind::Text, partitions, filters, latest, by)
    }

    fn select_typed(kind: Kind, partitions: &str, filters: &str, latest: Option<u32>, by: &str) -> Result<String> {
        let columns = Partitioning::new(vec![Column::identity("d", kind), Column::identity("r", Kind::Text)]);
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let keys = partitions.split(' ').map(|name| (columns.parse_key(name), ())).collect();
        let selected = Selection::parse(&words(filters), latest, &words(by))?.apply(&columns, keys)?;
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
        assert_eq!(select("d=2025-12-31 d=2026-01-01", "d>=2026", None, "").unwrap(), "d=2026-01-01");
    }

    #[test]
    fn latest_counts_distinct_values_after_filtering() {
        assert_eq!(select(PARTITIONS, "", Some(1), "").unwrap(), "d=10/r=us");
        assert_eq!(select(PARTITIONS, "", Some(1), "d").unwrap(), "d=10/r=eu d=10/r=us");
        assert_eq!(select(PARTITIONS, "r=eu", Some(7), "").unwrap(), "d=9/r=eu d=10/r=eu");
    }

    #[test]
    fn values_are_compared_by_type() {
        for (kind, partitions, filter, expected) in [
            (Kind::Text, "d=01 d=1", "d='1'", "d=1"),
            (Kind::Number, "d=9 d=1.0E10 d=-Infinity d=NaN", "d>10", "d=1.0E10 d=NaN"),
            (Kind::Boolean, "d=false d=true", "d=TRUE", "d=true"),
            (Kind::Date, "d=tmp d=2026-9-1 d=2026-10-01", "d<2026-10", "d=2026-9-1"),
            (Kind::Date, "d=tmp d=2026-10-01", "d!=tmp", "d=2026-10-01"),
            (Kind::Timestamp, "d=2026-12-01T09:00:00.0", "d=2026-12-01T17:00+08:00", "d=2026-12-01T09:00:00.0"),
        ] {
            assert_eq!(select_typed(kind, partitions, filter, None, "").unwrap(), expected);
        }
        assert!(select_typed(Kind::Date, "d=2026-10-01", "d<today", None, "").is_err());
    }

    #[test]
    fn a_stray_partition_is_never_the_latest() {
        for kind in [Kind::Text, Kind::Date] {
            let partitions = "d=2026-12-02 d=tmp d=2026-12-01 d=2026-12-02_tmp d=0";
            assert_eq!(select_typed(kind, partitions, "", Some(1), "").unwrap(), "d=2026-12-02");
        }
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
            for kind in [Kind::Text, Kind::Number, Kind::Timestamp] {
                let selected = select_typed(kind, PARTITIONS, &String::from_utf8_lossy(bytes), Some(2), "");
                assert!(selected.unwrap_or_default().split(' ').count() <= 2);
            }
        });
    }
}
