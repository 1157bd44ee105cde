//! Measures the columns of a Parquet file before its rows are built. The `parquet` crate allocates whatever a file
//! asks for, and a failed allocation would end the process.
//!
//! Each step makes the next one safe: the decompressed size of the pages, their numbers of values, the values' size.

use super::packed_lengths;
use crate::budget::{Budget, VALUE_BYTES};
use crate::{Error, Result};
use flate2::read::MultiGzDecoder;
use parquet::basic::Compression;
use parquet::column::reader::ColumnReader;
use parquet::file::metadata::ColumnChunkMetaData;
use parquet::file::reader::RowGroupReader;
use std::io::{self, Read};
use thrift::protocol::{TCompactInputProtocol, TInputProtocol, TType};

/// Includes nulls. All of them may belong to one row, which is read in one piece.
const CHUNK_VALUES_MAX: usize = 1 << 24;
/// The limits of one column in one row.
const CELL_VALUES_MAX: usize = 1024;
const CELL_BYTES_MAX: usize = 16 << 20;
/// Every row has its own copy of the column names.
const COLUMN_PATH_BYTES_MAX: usize = 128;
// Field numbers in parquet.thrift.
const PAGE_UNCOMPRESSED_BYTES: usize = 2;
const PAGE_COMPRESSED_BYTES: usize = 3;
const PAGE_V2: usize = 8;
const V2_LEVEL_BYTES: [usize; 2] = [5, 6];

/// The 32-bit fields of a Thrift struct, by field number.
type Integers = [usize; PAGE_V2];

/// The sizes of one file so far.
pub(super) struct Expansion {
    pages: Budget,
    values: Budget,
}

impl Expansion {
    pub fn new(budget: Budget) -> Expansion {
        Expansion { pages: budget.clone(), values: budget }
    }

    pub fn add_column(&mut self, file: &[u8], group: &dyn RowGroupReader, index: usize) -> Result<()> {
        let chunk = group.metadata().column(index);
        if chunk.column_path().string().len() > COLUMN_PATH_BYTES_MAX {
            return Err(damaged());
        }
        self.add_pages(file, chunk)?;
        self.add_counts(group, index)?;
        self.add_values(group, index)
    }

    fn add_pages(&mut self, file: &[u8], chunk: &ColumnChunkMetaData) -> Result<()> {
        let (start, length) = chunk.byte_range();
        let mut rest = file.get(start as usize..(start + length) as usize).ok_or_else(damaged)?;
        while !rest.is_empty() {
            let mut v2 = Integers::default();
            let header = integers(&mut TCompactInputProtocol::new(&mut rest), Some(&mut v2)).map_err(Error::failed)?;
            let (page, later) = rest.split_at_checked(header[PAGE_COMPRESSED_BYTES]).ok_or_else(damaged)?;
            rest = later;
            self.pages.charge(VALUE_BYTES + header[PAGE_UNCOMPRESSED_BYTES].max(page.len()))?;
            // The other codecs stop at the declared size.
            if matches!(chunk.compression(), Compression::GZIP(_)) {
                let level_bytes: usize = V2_LEVEL_BYTES.iter().map(|field| v2[*field]).sum();
                check_gzip(page.get(level_bytes..).ok_or_else(damaged)?, header[PAGE_UNCOMPRESSED_BYTES])?;
            }
        }
        Ok(())
    }

    fn add_counts(&mut self, group: &dyn RowGroupReader, index: usize) -> Result<()> {
        let column = group.metadata().column(index).column_descr();
        let mut counted = Budget::new(CHUNK_VALUES_MAX * VALUE_BYTES);
        for page in group.get_column_page_reader(index).map_err(Error::failed)? {
            let page = page.map_err(Error::failed)?;
            let budget = if page.is_dictionary_page() { &mut self.pages } else { &mut counted };
            budget.charge(page.num_values() as usize * VALUE_BYTES)?;
            self.pages.charge(packed_lengths::decoder_bytes(&page, column).ok_or_else(damaged)?)?;
        }
        Ok(())
    }

    fn add_values(&mut self, group: &dyn RowGroupReader, index: usize) -> Result<()> {
        let is_repeated = group.metadata().column(index).column_descr().max_rep_level() > 0;
        let mut reader = match group.get_column_reader(index).map_err(Error::failed)? {
            ColumnReader::ByteArrayColumnReader(reader) => reader,
            ColumnReader::Int32ColumnReader(_) | ColumnReader::Int64ColumnReader(_) if !is_repeated => return Ok(()),
            _ => return Err(damaged()),
        };
        loop {
            let mut values: Vec<parquet::data_type::ByteArray> = Vec::new();
            let read = reader.read_records(1, Some(&mut Vec::new()), Some(&mut Vec::new()), &mut values);
            let (rows, _, count) = read.map_err(Error::failed)?;
            if rows == 0 && count == 0 {
                return Ok(());
            }
            if count > CELL_VALUES_MAX {
                return Err(Error::failed(format!("a row has more than {CELL_VALUES_MAX} values in one column")));
            }
            let bytes: usize = values.iter().map(|value| VALUE_BYTES + value.len()).sum();
            Budget::new(CELL_BYTES_MAX).charge(bytes)?;
            self.values.charge(bytes)?;
        }
    }
}

/// Reads a struct. With `v2`, it is a page header, whose part for version 2 is read too.
fn integers(input: &mut dyn TInputProtocol, mut v2: Option<&mut Integers>) -> thrift::Result<Integers> {
    let mut fields = Integers::default();
    input.read_struct_begin()?;
    loop {
        let field = input.read_field_begin()?;
        let number = usize::from(field.id.unwrap_or(0).cast_unsigned());
        match (field.field_type, &mut v2) {
            (TType::Stop, _) => return input.read_struct_end().map(|()| fields),
            (TType::I32, _) if number < PAGE_V2 => fields[number] = input.read_i32()?.cast_unsigned() as usize,
            (TType::Struct, Some(v2)) if number == PAGE_V2 => **v2 = integers(input, None)?,
            (TType::I16 | TType::I64, _) => return Err("a page header has an integer of the wrong width".into()),
            (other, _) => input.skip(other)?,
        }
    }
}

fn check_gzip(compressed: &[u8], declared_bytes: usize) -> Result<()> {
    let mut output = MultiGzDecoder::new(compressed).take(declared_bytes as u64 + 1);
    // A page of version 2 may be stored uncompressed. The library reports real damage.
    let _ = io::copy(&mut output, &mut io::sink());
    if output.limit() == 0 { Err(Error::failed("a Parquet page is larger than its header says")) } else { Ok(()) }
}

fn damaged() -> Error {
    Error::failed("a Parquet column is damaged, or is not one of a Delta checkpoint")
}
