//! A namespace's cache share.

use super::WireError;
use crate::admin::CacheShare as Wire;
use types::{CachePolicy, CacheShare};

/// Decodes a cache share. Fails if this release does not know the policy, or if a percentage exceeds 100.
pub fn from_wire(wire: &Wire) -> Result<CacheShare, WireError> {
    let percent = |number: u32| {
        let out_of_range =
            WireError::BadNumber { what: "percentage", number: number.into(), rule: "the range is 0 to 100" };
        u8::try_from(number).ok().filter(|percent| *percent <= 100).ok_or(out_of_range)
    };
    let unknown = || WireError::BadText { what: "cache policy", text: wire.policy.clone() };
    let policy = match wire.policy.as_str() {
        "" => None,
        name => Some(CachePolicy::from_name(name).ok_or_else(unknown)?),
    };
    Ok(CacheShare {
        guaranteed_percent: percent(wire.guaranteed_percent)?,
        most_percent: percent(wire.most_percent)?,
        policy,
    })
}

pub fn to_wire(share: CacheShare) -> Wire {
    Wire {
        guaranteed_percent: share.guaranteed_percent.into(),
        most_percent: share.most_percent.into(),
        policy: share.policy.map_or("", CachePolicy::name).to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_round_trip_and_invalid_ones_are_rejected() {
        for policy in CachePolicy::ALL.map(Some).into_iter().chain([None]) {
            let share = CacheShare { guaranteed_percent: 20, most_percent: 100, policy };
            assert_eq!(from_wire(&to_wire(share)), Ok(share));
        }
        let wire = Wire { guaranteed_percent: 101, most_percent: 100, policy: String::new() };
        assert_eq!(from_wire(&wire).unwrap_err().to_string(), "101 is not a percentage: the range is 0 to 100");
        assert!(from_wire(&Wire { guaranteed_percent: 0, policy: "Random".into(), ..wire }).is_err());
    }
}
