//! Decodes Iceberg's manifest lists and manifests, which are Avro files.

use super::transform;
use crate::budget::Budget;
use crate::snapshot::check_file_count;
use crate::{Error, Result};
use apache_avro::types::Value;
use apache_avro::validator::{RecordFieldNameValidator, set_record_field_name_validator};
use apache_avro::{AvroResult, Reader, Schema};
use bytes::Bytes;

const STATUS_DELETED: i32 = 2;
const DECIMAL_SCALE_MAX: usize = 38;
/// The limit of a decompressed block, and of a decoded record.
const BLOCK_BYTES_MAX: usize = 64 << 20;

pub(super) struct Manifest {
    pub location: String,
    /// From the manifest list, if the snapshot has one.
    pub spec_id: Option<i32>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Contents {
    pub(super) spec_id: i32,
    pub(super) live_files: Vec<File>,
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct File {
    pub location: String,
    pub is_delete: bool,
    /// In the order of the partition spec's fields.
    pub partition: Vec<Option<String>>,
}

pub(super) fn list(bytes: Bytes) -> Result<Vec<Manifest>> {
    list_within(bytes, Budget::for_file())
}

fn list_within(bytes: Bytes, mut budget: Budget) -> Result<Vec<Manifest>> {
    let mut manifests = Vec::new();
    for record in open(&bytes)? {
        let record = record.map_err(Error::failed)?;
        let spec_id = Some(integer(&record, "partition_spec_id")?);
        let location = string(&record, "manifest_path")?;
        budget.charge_text(&location)?;
        manifests.push(Manifest { location, spec_id });
        check_file_count(manifests.len())?;
    }
    Ok(manifests)
}

pub(super) fn contents(bytes: Bytes) -> Result<Contents> {
    let reader = open(&bytes)?;
    let spec_id = reader.user_metadata().get("partition-spec-id").and_then(|id| str::from_utf8(id).ok()?.parse().ok());
    let schema = field_schema(reader.writer_schema(), "data_file").and_then(|file| field_schema(file, "partition"));
    let schema = schema.ok_or_else(|| missing("partition"))?.clone();
    let mut budget = Budget::for_file();
    let mut files = Vec::new();
    for (index, record) in reader.enumerate() {
        check_file_count(index)?;
        let record = record.map_err(Error::failed)?;
        if integer(&record, "status")? == STATUS_DELETED {
            continue;
        }
        let file = field(&record, "data_file")?;
        let Value::Record(values) = field(file, "partition")? else { return Err(missing("partition")) };
        let file = File {
            location: string(file, "file_path")?,
            // Format version 1 has no such field.
            is_delete: integer(file, "content").is_ok_and(|content| content != 0),
            partition: values.iter().map(|(name, value)| text(value, field_schema(&schema, name))).collect(),
        };
        file.charge_to(&mut budget)?;
        files.push(file);
    }
    Ok(Contents { spec_id: spec_id.unwrap_or(0), live_files: files })
}

impl File {
    pub(super) fn charge_to(&self, budget: &mut Budget) -> Result<()> {
        budget.charge_text(&self.location)?;
        self.partition.iter().try_for_each(|value| budget.charge_text(value.as_deref().unwrap_or_default()))
    }
}

/// Iceberg's writers put letters of any script in field names, although Avro allows only ASCII.
struct AnyFieldName;

impl RecordFieldNameValidator for AnyFieldName {
    fn validate(&self, _name: &str) -> AvroResult<()> {
        Ok(())
    }
}

fn open(bytes: &[u8]) -> Result<Reader<'static, &[u8]>> {
    // The library keeps the first validator and limit that it is given.
    let _ = set_record_field_name_validator(Box::new(AnyFieldName));
    apache_avro::util::max_allocation_bytes(BLOCK_BYTES_MAX);
    Reader::new(bytes).map_err(Error::failed)
}

fn field<'a>(record: &'a Value, name: &str) -> Result<&'a Value> {
    let Value::Record(fields) = record else { return Err(missing(name)) };
    match fields.iter().find(|(key, _)| key == name) {
        Some((_, Value::Union(_, value))) => Ok(value.as_ref()),
        Some((_, value)) => Ok(value),
        None => Err(missing(name)),
    }
}

fn field_schema<'a>(record: &'a Schema, name: &str) -> Option<&'a Schema> {
    let Schema::Record(record) = record else { return None };
    match &record.fields.iter().find(|field| field.name == name)?.schema {
        Schema::Union(union) => union.variants().last(),
        schema => Some(schema),
    }
}

fn integer(record: &Value, name: &str) -> Result<i32> {
    let Value::Int(number) = field(record, name)? else { return Err(missing(name)) };
    Ok(*number)
}

fn string(record: &Value, name: &str) -> Result<String> {
    let Value::String(text) = field(record, name)? else { return Err(missing(name)) };
    Ok(text.clone())
}

fn missing(name: &str) -> Error {
    Error::failed(format!("a record has no valid field {name}"))
}

/// Formats a partition value. Returns `None` for null.
fn text(value: &Value, schema: Option<&Schema>) -> Option<String> {
    match value {
        Value::Union(_, value) => text(value, schema),
        Value::String(text) => Some(text.clone()),
        Value::Boolean(flag) => Some(flag.to_string()),
        Value::Int(number) => Some(number.to_string()),
        Value::Long(number) | Value::TimeMicros(number) => Some(number.to_string()),
        Value::Float(number) => Some(number.to_string()),
        Value::Double(number) => Some(number.to_string()),
        Value::Uuid(id) => Some(id.to_string()),
        Value::Bytes(bytes) | Value::Fixed(_, bytes) => Some(bytes.escape_ascii().to_string()),
        Value::Date(days) => transform::date(i64::from(*days)),
        Value::TimestampMicros(time) | Value::LocalTimestampMicros(time) => transform::timestamp(*time),
        Value::TimestampNanos(time) | Value::LocalTimestampNanos(time) => transform::timestamp(time / 1_000),
        Value::Decimal(number) => {
            let scale = if let Some(Schema::Decimal(schema)) = schema { schema.scale } else { 0 };
            Some(decimal(&Vec::<u8>::try_from(number).ok()?, scale.min(DECIMAL_SCALE_MAX)))
        }
        _ => None,
    }
}

/// Formats a big-endian integer in two's complement, with `scale` digits after the point.
fn decimal(bytes: &[u8], scale: usize) -> String {
    let is_negative = bytes.first().is_some_and(|byte| *byte >= 0x80);
    let unscaled = bytes.iter().fold(-i128::from(is_negative), |sum, byte| (sum << 8) | i128::from(*byte));
    let mut digits = format!("{:0width$}", unscaled.unsigned_abs(), width = scale + 1);
    if scale > 0 {
        digits.insert(digits.len() - scale, '.');
    }
    if is_negative { format!("-{digits}") } else { digits }
}

#[cfg(test)]
mod tests {
    use super::*;
    use apache_avro::{Codec, Writer};

    const SCHEMA: &str = r#"{"type": "record", "name": "manifest_file", "fields": [
        {"name": "manifest_path", "type": "string"}, {"name": "partition_spec_id", "type": "int"}]}"#;

    fn manifest_list(records: usize, path_bytes: usize) -> Bytes {
        let schema = Schema::parse_str(SCHEMA).expect("valid");
        let mut writer = Writer::with_codec(&schema, Vec::new(), Codec::Zstandard(Default::default())).expect("valid");
        for _ in 0..records {
            let path = ("manifest_path".to_owned(), Value::String("x".repeat(path_bytes)));
            let spec = ("partition_spec_id".to_owned(), Value::Int(0));
            writer.append_value(Value::Record(vec![path, spec])).expect("memory");
        }
        writer.into_inner().expect("memory").into()
    }

    #[test]
    fn small_avro_files_that_expand_beyond_the_limits_are_refused() {
        let many = manifest_list(100, 20_000);
        assert_eq!(list(many.clone()).map(|manifests| manifests.len()), Ok(100));
        assert_eq!(list_within(many, Budget::new(1 << 20)).err(), Some(crate::budget::too_large(1 << 20)));
        let error = list(manifest_list(1, BLOCK_BYTES_MAX)).err().expect("the block is too large");
        assert!(error.to_string().contains(&BLOCK_BYTES_MAX.to_string()), "{error}");
    }
}
