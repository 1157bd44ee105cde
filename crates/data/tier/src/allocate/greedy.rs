//! Allocates in the first suitable directory.

use crate::directory::Directory;

pub(crate) fn choose<'a, 'b>(candidates: &'b [&'a Directory]) -> Option<&'b &'a Directory> {
    candidates.first()
}
