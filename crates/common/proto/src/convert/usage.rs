//! `UsageCounts` and `MountUsage`.

use crate::admin::{MountUsage, UsageCounts};
use types::{MountId, Usage};

/// Copies the fields that both types have.
macro_rules! copy {
    ($from:ident into $kind:ident) => {
        $kind {
            read_bytes: $from.read_bytes,
            cached_bytes: $from.cached_bytes,
            short_circuit_bytes: $from.short_circuit_bytes,
            fallback_bytes: $from.fallback_bytes,
            direct_requests: $from.direct_requests,
            direct_bytes: $from.direct_bytes,
            store_get_requests: $from.store_get_requests,
            store_head_requests: $from.store_head_requests,
            store_list_requests: $from.store_list_requests,
            store_write_requests: $from.store_write_requests,
            store_delete_requests: $from.store_delete_requests,
            store_read_bytes: $from.store_read_bytes,
            store_write_bytes: $from.store_write_bytes,
            cache_mebibyte_seconds: $from.cache_mebibyte_seconds,
        }
    };
}

/// Decodes usage counts. An absent message yields zero for every count.
pub fn from_wire(counts: Option<UsageCounts>) -> Usage {
    let counts = counts.unwrap_or_default();
    copy!(counts into Usage)
}

pub fn to_wire(usage: Usage) -> UsageCounts {
    copy!(usage into UsageCounts)
}

/// Returns `None` if there is nothing to report.
pub fn of_mount(mount: MountId, usage: Usage) -> Option<MountUsage> {
    (!usage.is_zero()).then(|| MountUsage { mount: mount.0, usage: Some(to_wire(usage)) })
}
