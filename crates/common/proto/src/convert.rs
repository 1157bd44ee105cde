//! Conversions between protobuf messages and domain types.
//!
//! These modules define the numbering, bit order and default of each field of the official (Tencent GooseFS) protocol.
//! Unknown values are errors. An absent field has the same meaning as on the official servers.

pub mod access;
pub mod acl;
pub mod activity;
pub mod cache_share;
pub mod checksum;
pub mod cluster;
pub mod draft;
pub mod fingerprint;
pub mod freshness;
pub mod id;
pub mod job;
pub mod leadership;
pub mod limit;
pub mod load_metadata;
pub mod mode;
pub mod operation_id;
pub mod read_policy;
pub mod usage;
pub mod user_table;
pub mod write_type;
pub mod zone;

use types::ErrorKind;

/// An invalid value in a protobuf message. In each variant, `what` describes the field or the expected kind of value.
#[derive(thiserror::Error, Clone, PartialEq, Eq, Debug)]
pub enum WireError {
    #[error("unknown value {number} for {what}; use a client of the same release")]
    UnknownNumber { what: &'static str, number: i64 },
    #[error("the message lacks {what}, which is required")]
    Missing { what: &'static str },
    #[error("{number} is not a {what}: {rule}")]
    BadNumber { what: &'static str, number: i64, rule: &'static str },
    #[error("{what} has {bytes} bytes; expected {expected}")]
    BadLength { what: &'static str, bytes: usize, expected: usize },
    #[error("{text:?} is not a {what}")]
    BadText { what: &'static str, text: String },
}

impl WireError {
    /// Returns [`ErrorKind::Invalid`], because the caller must always correct its request.
    pub fn kind(&self) -> ErrorKind {
        match self {
            WireError::UnknownNumber { .. }
            | WireError::Missing { .. }
            | WireError::BadNumber { .. }
            | WireError::BadLength { .. }
            | WireError::BadText { .. } => ErrorKind::Invalid,
        }
    }
}

/// Converts a number to a member of a generated enum. `field_name` describes the field in the error. This suffices for
/// enums that have no domain type.
pub fn known<E: TryFrom<i32>>(number: i32, field_name: &'static str) -> Result<E, WireError> {
    E::try_from(number).map_err(|_| WireError::UnknownNumber { what: field_name, number: i64::from(number) })
}

/// Returns the value of a required field, or an error that names the field.
pub fn needed<T>(field: Option<T>, field_name: &'static str) -> Result<T, WireError> {
    field.ok_or(WireError::Missing { what: field_name })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::grpc::block::RequestType;

    #[test]
    fn unknown_numbers_and_missing_fields_are_named_in_errors() {
        assert_eq!(known(1, "a write's type"), Ok(RequestType::UfsFile));
        let error = known::<RequestType>(9, "a write's type").unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Invalid);
        assert!(error.to_string().starts_with("unknown value 9 for a write's type"), "{error}");
        assert_eq!(needed(None::<u8>, "path").unwrap_err().to_string(), "the message lacks path, which is required");
    }
}
