//! Partition columns and keys.
//!
//! A partition value stands for a range of its source column. That makes the partitions of an Iceberg table comparable
//! after its partitioning has changed, for example from days to hours.

use crate::value::{Kind, Value};
use bigdecimal::BigDecimal;
use jiff::{Span, ToSpan};
use percent_encoding::percent_decode_str;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;

/// Hive's spelling of a null partition value, which is used for all formats.
pub(crate) const NULL: &str = "__HIVE_DEFAULT_PARTITION__";

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Column {
    pub name: String,
    /// The table's column from which the values are derived.
    pub source: String,
    pub kind: Kind,
    pub transform: Transform,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Transform {
    Identity,
    Year,
    Month,
    Day,
    Hour,
    /// The `width` counts characters, or units of the last of `scale` decimal places.
    Truncate {
        width: u32,
        scale: u8,
    },
    /// Keeps no order, like `bucket[16]`.
    Opaque(String),
}

#[derive(Clone, Default)]
pub(crate) struct Partitioning {
    pub current: Vec<Arc<Column>>,
    /// The columns of an Iceberg table's other partition specs.
    pub earlier: Vec<Arc<Column>>,
}

/// The column values of one partition.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct PartitionKey(pub Vec<Cell>);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cell {
    /// `None` for null.
    pub text: Option<String>,
    pub column: Arc<Column>,
}

impl Column {
    pub fn identity(name: &str, kind: Kind) -> Arc<Column> {
        Arc::new(Column { name: name.to_owned(), source: name.to_owned(), kind, transform: Transform::Identity })
    }

    /// Returns the source values that share a partition with `value`.
    pub fn range(&self, value: Value) -> RangeInclusive<Value> {
        self.widen(&value).unwrap_or_else(|| value.clone()..=value)
    }

    fn widen(&self, value: &Value) -> Option<RangeInclusive<Value>> {
        let period = |start: jiff::civil::DateTime, length: Span| {
            let resolution = if self.kind == Kind::Date { 1.day() } else { 1.microsecond() };
            let last = start.saturating_add(length).saturating_sub(resolution);
            Some(Value::Time(start)..=Value::Time(last.max(start)))
        };
        match (&self.transform, value) {
            (Transform::Year, Value::Time(time)) => period(time.first_of_year().start_of_day(), 1.year()),
            (Transform::Month, Value::Time(time)) => period(time.first_of_month().start_of_day(), 1.month()),
            (Transform::Day, Value::Time(time)) => period(time.start_of_day(), 1.day()),
            (Transform::Hour, Value::Time(time)) => period(time.date().at(time.hour(), 0, 0, 0), 1.hour()),
            (Transform::Truncate { width, scale }, Value::Number(number)) => {
                let units = |count: u32| BigDecimal::new(count.into(), i64::from(*scale));
                let extent = units(width.checked_sub(1)?);
                let step = units(*width);
                let start = number - (number % &step + &step) % &step;
                Some(Value::Number(start.clone())..=Value::Number(start + extent))
            }
            (Transform::Truncate { width, .. }, Value::Text(text)) if text.chars().count() >= *width as usize => {
                let prefix: String = text.chars().take(*width as usize).collect();
                Some(Value::Text(prefix.clone())..=Value::Text(format!("{prefix}{}", char::MAX)))
            }
            _ => None,
        }
    }

    fn is_ordered(&self) -> bool {
        !matches!(self.transform, Transform::Opaque(_))
    }

    fn is_comparable(&self, other: &Column) -> bool {
        self.source == other.source && (self.transform == other.transform || (self.is_ordered() && other.is_ordered()))
    }
}

impl Partitioning {
    pub fn new(current: Vec<Arc<Column>>) -> Partitioning {
        Partitioning { current, earlier: Vec::new() }
    }

    /// Finds a partition column, or else the source of one.
    pub fn find(&self, name: &str) -> Option<Arc<Column>> {
        let all = || self.current.iter().chain(&self.earlier);
        all().find(|column| column.name.eq_ignore_ascii_case(name)).cloned().or_else(|| {
            let derived = all().find(|column| column.is_ordered() && column.source.eq_ignore_ascii_case(name))?;
            Some(Column::identity(&derived.source, derived.kind))
        })
    }

    /// Builds the key of a Hive or Delta partition, in which an empty value is null.
    pub fn key(&self, values: impl IntoIterator<Item = String>) -> PartitionKey {
        let cells = self.current.iter().zip(values).map(|(column, text)| Cell {
            text: Some(text).filter(|text| !text.is_empty() && text != NULL),
            column: column.clone(),
        });
        PartitionKey(cells.collect())
    }

    /// Parses a Hive partition name, such as `day=2026-12-01/time=10%3A00`.
    pub fn parse_key(&self, name: &str) -> PartitionKey {
        self.key(name.split('/').filter_map(|pair| pair.split_once('=')).map(|(_, value)| unescape(value)))
    }
}

impl PartitionKey {
    /// Returns the cells that restrict the values of `column`.
    pub fn cells<'a>(&'a self, column: &'a Column) -> impl Iterator<Item = &'a Cell> {
        self.0.iter().filter(move |cell| cell.column.is_comparable(column))
    }

    /// Returns the lowest and the highest rank in `column` that the partition's rows can have.
    pub fn ranks(&self, column: &Column) -> Option<RangeInclusive<Value>> {
        let ranges: Vec<_> = self.cells(column).map(|cell| cell.column.range(cell.value())).collect();
        let rank = |value: &Value| column.range(value.clone()).start().clone().into_rank();
        let lowest = rank(ranges.iter().map(RangeInclusive::start).max()?);
        let highest = rank(ranges.iter().map(RangeInclusive::end).min()?);
        Some(lowest.clone()..=highest.max(lowest))
    }
}

/// The text is a filter that selects the partition.
impl fmt::Display for PartitionKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let pair =
            |cell: &Cell| format!("{}={}", escape(&cell.column.name), escape(cell.text.as_deref().unwrap_or(NULL)));
        out.write_str(&self.0.iter().map(pair).collect::<Vec<_>>().join("/"))
    }
}

impl Cell {
    /// A value that does not have its column's type stays text.
    pub fn value(&self) -> Value {
        let Some(text) = &self.text else { return Value::Null };
        self.column.kind.parse(text).unwrap_or_else(|| Value::Text(text.clone()))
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
    if escaped.is_empty() || escaped.trim() != escaped { format!("'{escaped}'") } else { escaped }
}
