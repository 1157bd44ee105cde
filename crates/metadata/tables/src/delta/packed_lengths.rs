//! Finds the counts inside Parquet pages whose string lengths are `DELTA_BINARY_PACKED`. The `parquet` crate allocates
//! for them without comparing them with the page header.

use parquet::basic::Encoding;
use parquet::column::page::Page;
use parquet::schema::types::ColumnDescriptor;

/// Returns a bound on the memory that the page's decoder needs for one row, or `None` if the page is damaged.
pub(super) fn decoder_bytes(page: &Page, column: &ColumnDescriptor) -> Option<usize> {
    let has_prefixes = page.encoding() == Encoding::DELTA_BYTE_ARRAY;
    if !has_prefixes && page.encoding() != Encoding::DELTA_LENGTH_BYTE_ARRAY {
        return Some(0);
    }
    let mut input = after_levels(page, column)?;
    if input.is_empty() {
        return Some(0);
    }
    let prefixes = if has_prefixes { skip_lengths(&mut input)? } else { 0 };
    let lengths = skip_lengths(&mut input)?;
    // Each value of a row may repeat all earlier suffixes.
    let repeated_bytes = if column.max_rep_level() > 0 { prefixes.checked_mul(input.len())? } else { 0 };
    prefixes.checked_add(lengths)?.checked_mul(size_of::<i32>())?.checked_add(repeated_bytes)
}

fn after_levels<'a>(page: &'a Page, column: &ColumnDescriptor) -> Option<&'a [u8]> {
    let mut input: &[u8] = page.buffer();
    match page {
        Page::DataPageV2 { rep_levels_byte_len, def_levels_byte_len, .. } => {
            input.get(*rep_levels_byte_len as usize + *def_levels_byte_len as usize..)
        }
        Page::DataPage { rep_level_encoding, def_level_encoding, .. } => {
            let levels = [(column.max_rep_level(), rep_level_encoding), (column.max_def_level(), def_level_encoding)];
            for (_, encoding) in levels.into_iter().filter(|(max_level, _)| *max_level > 0) {
                let (length, rest) = input.split_first_chunk::<4>().filter(|_| *encoding == Encoding::RLE)?;
                input = rest.get(u32::from_le_bytes(*length) as usize..)?;
            }
            Some(input)
        }
        Page::DictionaryPage { .. } => None,
    }
}

/// Skips one packed sequence, and returns its number of values.
fn skip_lengths(input: &mut &[u8]) -> Option<usize> {
    let block_values = varint(input)?;
    let miniblocks = varint(input)?;
    let count = varint(input)?;
    let _first_value = varint(input)?;
    let miniblock_values = block_values.checked_div(miniblocks)?;
    let mut remaining = count.saturating_sub(1);
    while remaining > 0 {
        let _min_delta = varint(input)?;
        for &width in input.split_off(..miniblocks)? {
            if remaining > 0 {
                input.split_off(..miniblock_values.checked_mul(usize::from(width))? / 8)?;
                remaining = remaining.saturating_sub(miniblock_values);
            }
        }
    }
    Some(count)
}

fn varint(input: &mut &[u8]) -> Option<usize> {
    let mut value = 0;
    for shift in (0..usize::BITS).step_by(7) {
        let byte = *input.split_off_first()?;
        value |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
