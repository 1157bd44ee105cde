//! Sets or removes one extended attribute.

use crate::effect::Done;
use crate::entry::SetXattr;
use crate::read::{CRC_TYPE, CRC_VALUE};
use crate::record::Inode;
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use crate::walk::INNER_WRITE_TYPE;
use types::{GfsPath, WriteType};

/// The maximum lengths of an attribute's name and value, which are those of Linux.
const MAX_NAME_BYTES: usize = 255;
const MAX_VALUE_BYTES: usize = 64 << 10;
/// The limit on all attributes of one inode. Every lookup reads the whole inode record.
const MAX_TOTAL_BYTES: usize = 128 << 10;

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &SetXattr) -> Outcome {
    let resolved = step.walk(&op.path)?;
    let target = resolved.found(&op.path)?;
    resolved.check_writable()?;
    step.check_writer(target)?;
    let mut changed = Inode::clone(&target.inode);
    change(&mut changed, &op.path, &op.name, op.value.as_ref())?;

    step.edit_attributes(target, |inode| *inode = changed)?;
    Ok(Done::Inode(target.inode.id))
}

/// Sets or removes an attribute of an inode in memory, within the limits.
pub(super) fn change(inode: &mut Inode, path: &GfsPath, name: &str, value: Option<&Vec<u8>>) -> Result<(), Reject> {
    let message = |reason: String| format!("cannot set attribute {name:?} of {path}: {reason}");
    let refuse = |reason| Err(Reject::Invalid(message(reason)));
    if name.is_empty() || name.len() > MAX_NAME_BYTES {
        let reject = if name.is_empty() { Reject::Invalid } else { Reject::NameTooLong };
        return Err(reject(message(format!("the name must have 1 to {MAX_NAME_BYTES} bytes"))));
    }
    if name == CRC_TYPE || name == CRC_VALUE {
        return refuse("it is computed from the file's checksum".to_owned());
    }
    inode.xattrs.remove(name);
    let Some(value) = value else { return Ok(()) };
    inode.xattrs.insert(name.to_owned(), value.clone());
    let total: usize = inode.xattrs.iter().map(|(name, value)| name.len() + value.len()).sum();
    if value.len() > MAX_VALUE_BYTES || total > MAX_TOTAL_BYTES {
        let limit = format!("the limit is {MAX_VALUE_BYTES} bytes per value and {MAX_TOTAL_BYTES} per file");
        return Err(Reject::TooLarge(message(limit)));
    }
    if name == INNER_WRITE_TYPE {
        let kind = std::str::from_utf8(value).ok().and_then(WriteType::from_name);
        if !inode.is_directory() || kind.is_none() {
            return refuse(
                "it applies only to directories and must be a write type such as MUST_CACHE or CACHE_THROUGH"
                    .to_owned(),
            );
        }
    }
    Ok(())
}
