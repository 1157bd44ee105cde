//! Typed partition values.

use bigdecimal::BigDecimal;
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;

/// Bounds the length and the exponent of a number. Every double fits.
const DIGITS_MAX: u64 = 400;

/// The type of a column, as far as comparisons depend on it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Kind {
    Text,
    Boolean,
    Number,
    Date,
    Timestamp,
}

/// The order of the variants ranks a stray partition, such as `day=tmp`, before the regular ones.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Value {
    Null,
    Text(String),
    /// Text that starts with a year. It occurs only in ranks.
    Dated(String),
    Boolean(bool),
    Number(BigDecimal),
    Time(DateTime),
}

impl Kind {
    /// Converts the name of a Hive, Iceberg or Delta type.
    pub fn of(name: &str) -> Kind {
        match name.to_ascii_lowercase().split('(').next().unwrap_or_default() {
            "boolean" => Kind::Boolean,
            "tinyint" | "smallint" | "int" | "bigint" | "byte" | "short" | "integer" | "long" => Kind::Number,
            "float" | "double" | "decimal" => Kind::Number,
            "date" => Kind::Date,
            name if name.starts_with("timestamp") => Kind::Timestamp,
            _ => Kind::Text,
        }
    }

    pub fn parse(self, text: &str) -> Option<Value> {
        match self {
            Kind::Text => Some(Value::Text(text.to_owned())),
            Kind::Boolean => text.to_ascii_lowercase().parse().ok().map(Value::Boolean),
            Kind::Number => number(text).map(Value::Number),
            Kind::Date | Kind::Timestamp => time(text).map(Value::Time),
        }
    }

    pub fn description(self) -> &'static str {
        match self {
            Kind::Text => "text",
            Kind::Boolean => "true or false",
            Kind::Number => "a number",
            Kind::Date => "a date such as 2026-12-01",
            Kind::Timestamp => "a time such as 2026-12-01 09:00:00",
        }
    }
}

impl Value {
    /// Returns the value by which a partition is ranked. Many tables keep numbers and dates in string columns.
    pub fn into_rank(self) -> Value {
        let Value::Text(text) = self else { return self };
        let is_decimal = text.bytes().all(|byte| byte.is_ascii_digit() || b"+-.".contains(&byte));
        if is_decimal && let Some(number) = number(&text) {
            return Value::Number(number);
        }
        if let Ok(time) = text.parse() {
            return Value::Time(time);
        }
        let has_year = text.bytes().take_while(u8::is_ascii_digit).count() >= "YYYY".len();
        if has_year { Value::Dated(text) } else { Value::Text(text) }
    }
}

/// As in Spark, NaN is greater than infinity.
fn number(text: &str) -> Option<BigDecimal> {
    let float: f64 = text.parse().ok().filter(|_| text.len() as u64 <= DIGITS_MAX)?;
    let finite = match float {
        f64::NEG_INFINITY => "-1e309",
        f64::INFINITY => "1e309",
        _ if float.is_nan() => "2e309",
        _ => text,
    };
    finite.parse::<BigDecimal>().ok().filter(|number| number.fractional_digit_count().unsigned_abs() <= DIGITS_MAX)
}

/// Converts a time with an offset to UTC. A year, month, day or hour stands for its start.
fn time(text: &str) -> Option<DateTime> {
    if let Ok(instant) = text.parse::<Timestamp>() {
        return Some(Offset::UTC.to_datetime(instant));
    }
    let complete = |rest| DateTime::strptime("%Y-%m-%d-%H", format!("{text}{rest}")).ok();
    text.parse().ok().or_else(|| ["", "-00", "-01-00", "-01-01-00"].into_iter().find_map(complete))
}
