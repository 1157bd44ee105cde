//! A worker's zone, as the `TieredIdentity` of its address in a native client's worker list.

use crate::grpc::{LocalityTier, TieredIdentity, WorkerNetAddress};

const ZONE_TIER: &str = "zone";
/// Repeats the zone if that has a cache of its own.
const CACHE_TIER: &str = "cache";

pub fn to_wire(zone: &str, caches_per_zone: bool) -> TieredIdentity {
    let tier = |name: &str| LocalityTier { tier_name: Some(name.to_owned()), value: Some(zone.to_owned()) };
    let mut tiers = vec![tier(ZONE_TIER)];
    tiers.extend(caches_per_zone.then(|| tier(CACHE_TIER)));
    TieredIdentity { tiers }
}

pub fn name(address: &WorkerNetAddress) -> Option<&str> {
    find_tier(address, ZONE_TIER)
}

pub fn caches_per_zone(address: &WorkerNetAddress) -> bool {
    find_tier(address, CACHE_TIER).is_some()
}

fn find_tier<'a>(address: &'a WorkerNetAddress, name: &str) -> Option<&'a str> {
    let tiers = &address.tiered_identity.as_ref()?.tiers;
    tiers.iter().find(|tier| tier.tier_name() == name)?.value.as_deref()
}
