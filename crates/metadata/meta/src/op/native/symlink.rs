//! Creates a symbolic link. Clients resolve it. As a cache-only file, it is exempt from sync and metadata expiry.

use crate::access::Requested;
use crate::effect::Done;
use crate::op::create_file::PARENT_MODE;
use crate::op::load_page::BLOCK_BYTES;
use crate::record::{File, Node};
use crate::reject::Reject;
use crate::step::{Outcome, Step};
use types::{GfsPath, Mode, WriteType};

/// The maximum length of a link's target, which is that of Linux.
const TARGET_BYTES_MAX: usize = 4095;

pub(super) fn apply(step: &mut Step<'_, '_>, path: &GfsPath, target: &str) -> Outcome {
    if !(1..=TARGET_BYTES_MAX).contains(&target.len()) || target.contains('\0') {
        let reason = format!("the target of the link {path} must have 1 to {TARGET_BYTES_MAX} bytes and no NUL");
        let reject = if target.len() > TARGET_BYTES_MAX { Reject::NameTooLong } else { Reject::Invalid };
        return Err(reject(reason).into());
    }
    let resolved = step.walk(path)?;
    step.check_new(&resolved, path, false)?;

    let file = File { complete: true, ..File::incomplete(BLOCK_BYTES, WriteType::MustCache, step.age) };
    let link = step.create_path(&resolved, PARENT_MODE, Requested::without_acl(Mode::new(0o777)), Node::File(file))?;
    step.edit(&link, |inode| inode.extend(|extension| extension.symlink = Some(target.to_owned())))?;
    Ok(Done::Inode(link.inode.id))
}
