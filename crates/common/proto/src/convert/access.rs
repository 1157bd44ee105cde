//! `Access` of the internal service: the permission that a worker requests.

use super::WireError;
use crate::internal::Access;
use types::Right;

/// Decodes the requested permission. Fails for an unknown number.
pub fn from_wire(number: i32) -> Result<Right, WireError> {
    Ok(match super::known(number, "the requested access")? {
        Access::Read => Right::READ,
        Access::Write => Right::WRITE,
    })
}

/// Encodes write access if `right` includes it, and otherwise read access.
pub fn to_wire(right: Right) -> i32 {
    i32::from(if right.bits() & Right::WRITE.bits() != 0 { Access::Write } else { Access::Read })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_round_trip() {
        for right in [Right::READ, Right::WRITE] {
            assert_eq!(from_wire(to_wire(right)), Ok(right));
        }
        assert_eq!(to_wire(Right::READ.and(Right::WRITE)), 1);
        assert!(from_wire(2).is_err());
    }
}
