//! Removes an abandoned incomplete file. Any object that its stream completed, reported or not, stays in the under
//! store for the next load to find.

use crate::effect::Done;
use crate::entry::ExpireIncomplete;
use crate::op::close_stream::may_stream;
use crate::reject::Reject;
use crate::step::{Outcome, Removal, Step};

pub(crate) fn apply(step: &mut Step<'_, '_>, op: &ExpireIncomplete) -> Outcome {
    let resolved = step.locate_container(op.container)?;
    let file = resolved.as_ref().and_then(|resolved| resolved.last().inode.file()).filter(|file| !file.complete);
    let (Some(resolved), Some(file)) = (&resolved, file) else {
        return Err(Reject::Stale(format!("{} is no longer being written", op.container.file())).into());
    };
    let removal =
        if may_stream(file.write_type, step.counters.rules) { Removal::MetadataOnly } else { Removal::Everywhere };

    step.unlink(resolved.parent(), resolved.last(), removal)?;
    Ok(Done::Nothing)
}
