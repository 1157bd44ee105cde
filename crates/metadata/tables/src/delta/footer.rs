//! Checks the nesting of a Parquet schema. The `parquet` crate recurses without a limit, and a stack overflow would
//! end the process.

use crate::{Error, Result};
use thrift::protocol::{TCompactInputProtocol, TInputProtocol, TType};

const DEPTH_MAX: usize = 64;
// Field numbers in parquet.thrift.
const FILE_SCHEMA: i16 = 2;
const ELEMENT_CHILD_COUNT: i16 = 5;

pub(super) fn check(file: &[u8]) -> Result<()> {
    let counts = footer(file).and_then(|footer| child_counts(&mut TCompactInputProtocol::new(footer)).ok());
    if counts.is_some_and(|counts| is_shallow_tree(&counts)) {
        return Ok(());
    }
    Err(Error::failed(format!("its Parquet footer is damaged, or its schema has more than {DEPTH_MAX} levels")))
}

fn footer(file: &[u8]) -> Option<&[u8]> {
    let (content, length) = file.strip_suffix(super::PARQUET_MAGIC)?.split_last_chunk::<4>()?;
    content.get(content.len().checked_sub(u32::from_le_bytes(*length) as usize)?..)
}

/// Returns the number of children of each schema element, in depth-first order.
fn child_counts(input: &mut dyn TInputProtocol) -> thrift::Result<Vec<i32>> {
    let mut counts = Vec::new();
    input.read_struct_begin()?;
    while seek_field(input, FILE_SCHEMA)? {
        for _ in 0..input.read_list_begin()?.size {
            let mut count = 0;
            input.read_struct_begin()?;
            while seek_field(input, ELEMENT_CHILD_COUNT)? {
                count = input.read_i32()?;
            }
            counts.push(count);
        }
    }
    Ok(counts)
}

/// Skips to the value of a field. Returns false at the end of the struct.
fn seek_field(input: &mut dyn TInputProtocol, number: i16) -> thrift::Result<bool> {
    loop {
        let field = input.read_field_begin()?;
        if field.field_type == TType::Stop {
            return input.read_struct_end().map(|()| false);
        }
        if field.id == Some(number) {
            return Ok(true);
        }
        input.skip(field.field_type)?;
    }
}

fn is_shallow_tree(child_counts: &[i32]) -> bool {
    let mut unvisited = vec![1];
    for &count in child_counts {
        let Some(siblings) = unvisited.last_mut().filter(|_| count >= 0) else { return false };
        *siblings -= 1;
        unvisited.push(count);
        if unvisited.len() > DEPTH_MAX {
            return false;
        }
        while unvisited.last() == Some(&0) {
            unvisited.pop();
        }
    }
    unvisited.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(groups: u8) -> Vec<u8> {
        let footer = [vec![0x29, 0xfc, groups + 1], [0x55, 2, 0].repeat(groups.into()), vec![0, 0]].concat();
        [&footer[..], &(footer.len() as u32).to_le_bytes(), b"PAR1"].concat()
    }

    #[test]
    fn deep_and_truncated_schemas_are_refused() {
        assert_eq!(check(&nested(10)), Ok(()));
        assert!(check(&nested(100)).is_err());
        assert!(check(&nested(10)[1..]).is_err());
        assert!(!is_shallow_tree(&[i32::MAX, 0]));
    }
}
