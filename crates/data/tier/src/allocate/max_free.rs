//! Allocates in the directory with the most free space, the first one in a tie.

use crate::directory::Directory;
use std::cmp::Reverse;

pub(crate) fn choose<'a, 'b>(candidates: &'b [&'a Directory]) -> Option<&'b &'a Directory> {
    candidates.iter().max_by_key(|dir| (dir.free_bytes(), Reverse(dir.spec.index)))
}
