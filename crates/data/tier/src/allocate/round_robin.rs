//! Allocates in each directory in turn.

use crate::directory::Directory;
use types::DirIndex;

pub(crate) fn choose<'a, 'b>(candidates: &'b [&'a Directory], last: DirIndex) -> Option<&'b &'a Directory> {
    candidates.iter().find(|dir| dir.spec.index > last).or(candidates.first())
}
