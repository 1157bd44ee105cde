//! Decodes the actions in a Parquet checkpoint or sidecar.

use super::action::Action;
use super::expansion::Expansion;
use crate::budget::Budget;
use crate::snapshot::check_file_count;
use crate::{Error, Result};
use bytes::Bytes;
use parquet::file::properties::ReaderProperties;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::file::serialized_reader::ReadOptionsBuilder;
use parquet::schema::types::Type;
use std::sync::Arc;

/// The other columns, such as the files' statistics, are much larger.
const COLUMNS: [(&str, &[&str]); 4] = [
    ("add", &["path", "partitionValues", "deletionVector"]),
    ("metaData", &["schemaString", "partitionColumns"]),
    ("protocol", &["minReaderVersion", "readerFeatures"]),
    ("sidecar", &["path"]),
];
/// The maximum number of leaves below [`COLUMNS`].
const LEAVES_MAX: usize = 32;

pub(super) fn parse(bytes: Bytes) -> Result<Vec<Action>> {
    parse_within(bytes, Budget::for_file())
}

fn parse_within(bytes: Bytes, budget: Budget) -> Result<Vec<Action>> {
    super::footer::check(&bytes)?;
    // The fallback for obsolete LZ4 frames would not stop at a page's declared size.
    let properties = ReaderProperties::builder().set_backward_compatible_lz4(false).build();
    let options = ReadOptionsBuilder::new().with_reader_properties(properties).build();
    let reader = SerializedFileReader::new_with_options(bytes.clone(), options).map_err(Error::failed)?;
    check_size(&bytes, &reader, budget)?;
    let columns = projection(reader.metadata().file_metadata().schema());
    let mut actions = Vec::new();
    for row in reader.get_row_iter(Some(columns)).map_err(Error::failed)? {
        actions.push(serde_json::from_value(row.map_err(Error::failed)?.to_json_value()).map_err(Error::failed)?);
        check_file_count(actions.len())?;
    }
    Ok(actions)
}

fn check_size(file: &[u8], reader: &dyn FileReader, budget: Budget) -> Result<()> {
    let leaves = reader.metadata().file_metadata().schema_descr().columns();
    let needed: Vec<usize> = (0..leaves.len()).filter(|index| is_needed(leaves[*index].path().parts())).collect();
    if needed.len() > LEAVES_MAX {
        return Err(Error::failed("its schema is not that of a Delta checkpoint"));
    }
    let mut expansion = Expansion::new(budget);
    for number in 0..reader.num_row_groups() {
        let group = reader.get_row_group(number).map_err(Error::failed)?;
        needed.iter().try_for_each(|index| expansion.add_column(file, group.as_ref(), *index))?;
    }
    Ok(())
}

fn is_needed(path: &[String]) -> bool {
    let [group, field, ..] = path else { return false };
    COLUMNS.iter().any(|(name, fields)| *name == group.as_str() && fields.contains(&field.as_str()))
}

fn projection(schema: &Type) -> Type {
    let mut groups = Vec::new();
    for group in schema.get_fields().iter().filter(|field| field.is_group()) {
        if let Some((_, names)) = COLUMNS.iter().find(|(name, _)| *name == group.name()) {
            let fields = group.get_fields().iter().filter(|field| names.contains(&field.name())).cloned().collect();
            groups.push(Arc::new(Type::GroupType { basic_info: group.get_basic_info().clone(), fields }));
        }
    }
    Type::GroupType { basic_info: schema.get_basic_info().clone(), fields: groups }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::budget::too_large;
    use parquet::basic::Compression;
    use parquet::data_type::{ByteArray, ByteArrayType};
    use parquet::file::properties::{WriterProperties, WriterPropertiesBuilder, WriterVersion};
    use parquet::file::writer::SerializedFileWriter;
    use parquet::schema::parser::parse_message_type;

    const ROWS: usize = 200;

    /// Writes a file whose rows all name the same sidecar, in 1,000 bytes.
    fn checkpoint(properties: WriterPropertiesBuilder) -> Vec<u8> {
        let schema = parse_message_type("message m { optional group sidecar { required binary path (UTF8); } }");
        let schema = Arc::new(schema.expect("valid"));
        let mut writer = SerializedFileWriter::new(Vec::new(), schema, Arc::new(properties.build())).expect("valid");
        let mut group = writer.next_row_group().expect("memory");
        let mut column = group.next_column().expect("memory").expect("one column");
        let paths = vec![ByteArray::from(vec![b'x'; 1000]); ROWS];
        column.typed::<ByteArrayType>().write_batch(&paths, Some(&[1; ROWS]), None).expect("memory");
        column.close().expect("memory");
        group.close().expect("memory");
        writer.into_inner().expect("memory")
    }

    #[test]
    fn checkpoints_are_refused_beyond_their_budget_in_every_codec_and_encoding() {
        for codec in [
            Compression::SNAPPY,
            Compression::LZ4,
            Compression::LZ4_RAW,
            Compression::GZIP(Default::default()),
            Compression::ZSTD(Default::default()),
        ] {
            for version in [WriterVersion::PARQUET_1_0, WriterVersion::PARQUET_2_0] {
                for has_dictionary in [false, true] {
                    let properties = WriterProperties::builder().set_compression(codec).set_writer_version(version);
                    let file = Bytes::from(checkpoint(properties.set_dictionary_enabled(has_dictionary)));
                    assert!(file.len() < 100_000);
                    assert_eq!(parse(file.clone()).map(|actions| actions.len()), Ok(ROWS));
                    assert_eq!(parse_within(file, Budget::new(100_000)).err(), Some(too_large(100_000)));
                }
            }
        }
    }

    #[test]
    fn a_gzip_page_cannot_understate_its_size() {
        let mut file = checkpoint(WriterProperties::builder().set_compression(Compression::GZIP(Default::default())));
        // The first page is the dictionary, and these bytes declare its size as 1,004.
        assert_eq!(file[7..9], [0xd8, 0x0f]);
        file[8] = 1;
        assert_eq!(parse(file.into()).err(), Some(Error::failed("a Parquet page is larger than its header says")));
    }
}
