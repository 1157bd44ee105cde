//! Operation ids that the caller chooses, so that another process can repeat a change.

use super::Files;
use types::OperationId;

/// An odd multiplier. It maps distinct ids to distinct ids, and spreads consecutive ones far apart.
const SPREAD: u128 = 0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835;

/// The kinds of request whose ids are derived. Two releases may repeat each other's calls, so the numbers are fixed.
#[derive(Clone, Copy)]
pub(super) enum Request {
    MakeDirectory = 1,
    Symlink = 2,
    Remove = 3,
    Rename = 4,
    Change = 5,
    Xattr = 6,
    Begin = 7,
    Acl = 8,
}

impl Files {
    /// Returns a handle whose changes have operation ids that are derived from `id`. If any process repeats a call with
    /// the same id within 15 minutes, the change is not applied again, and the call succeeds if the first one did.
    ///
    /// This covers [`Files::make_directory`], [`Files::symlink`], [`Files::remove`], [`Files::rename`],
    /// [`Files::change`], the changes of ACLs and extended attributes, and [`Files::begin`] with its commit if the
    /// draft is empty, `MustCache` and has [`super::Condition::Absent`]. A repeated call returns the entry as it is
    /// now, or `NotFound` if it has been removed since.
    ///
    /// One id serves at most one call of each kind. Ids must be unique in the cluster, but may be consecutive.
    pub fn with_operation(&self, id: OperationId) -> Files {
        Files { operation: Some(id), ..self.clone() }
    }

    /// Returns the operation id for a request. Masters use the ids that directly follow it for further steps.
    pub(super) fn operation_id(&self, request: Request) -> OperationId {
        self.operation.map_or_else(|| self.fs.operation_id(), |id| derive(id, request))
    }

    /// Like [`Files::operation_id`], in the form that requests carry.
    pub(super) fn wire_operation(&self, request: Request) -> Option<proto::admin::OperationId> {
        Some(proto::convert::operation_id::to_admin(self.operation_id(request)))
    }
}

fn derive(id: OperationId, request: Request) -> OperationId {
    OperationId(id.0.wrapping_mul(SPREAD).wrapping_add((request as u128) << 32))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::HashSet;

    #[test]
    fn consecutive_ids_share_no_derived_id() {
        let mut seen = HashSet::new();
        for id in (0..1000).map(OperationId) {
            for request in [Request::Rename, Request::Change, Request::Begin] {
                assert!((0..8).all(|step| seen.insert(derive(id, request).of_item(step))));
            }
        }
    }

    #[test]
    fn derivation_is_pinned() {
        assert_eq!(derive(OperationId(1), Request::Begin), OperationId(0x9E37_79B9_7F4A_7C15_F39C_C067_5CED_C835));
    }
}
