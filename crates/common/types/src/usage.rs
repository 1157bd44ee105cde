//! The counts behind the savings report: client reads, under-store traffic and cache space over time.

use serde::{Deserialize, Serialize};
use std::ops::{AddAssign, Sub};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// Describes blocks that have left a cache. `reason` is the label in the worker's metrics.
pub fn describe_removal(blocks: u64, reason: &str) -> String {
    let cause = match reason {
        "room" => "evicted for space",
        "watermark" => "evicted at the watermark",
        "share" => "evicted over the cache share",
        other => other,
    };
    format!("{blocks} {cause}")
}

macro_rules! usage {
    ($($field:ident $help:literal;)*) => {
        /// The usage of one namespace over some time. It is stored in the metastore: do not add or reorder fields
        /// without a new record version. Arithmetic saturates.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
        pub struct Usage {
            $(#[doc = $help] pub $field: u64,)*
        }

        /// A [`Usage`] that many threads can add to concurrently. Its counts never decrease.
        #[derive(Debug, Default)]
        pub struct UsageMeter {
            $($field: AtomicU64,)*
        }

        impl Usage {
            /// Returns the name, description and value of every field.
            pub fn fields(&self) -> Vec<(&'static str, &'static str, u64)> {
                vec![$((stringify!($field), $help, self.$field),)*]
            }

            fn combine(self, other: Usage, operation: fn(u64, u64) -> u64) -> Usage {
                Usage { $($field: operation(self.$field, other.$field),)* }
            }
        }

        impl UsageMeter {
            /// Adds `usage` to the counts, with one atomic addition for each non-zero field.
            #[inline]
            pub fn add(&self, usage: Usage) {
                $(if usage.$field > 0 {
                    self.$field.fetch_add(usage.$field, Relaxed);
                })*
            }

            pub fn total(&self) -> Usage {
                Usage { $($field: self.$field.load(Relaxed),)* }
            }
        }
    };
}

usage! {
    read_bytes "Bytes delivered to clients";
    cached_bytes "Bytes delivered to clients that the under store did not have to send";
    short_circuit_bytes "Bytes that clients read from the cache by short-circuit reads";
    fallback_bytes "Bytes that clients read directly from the under store and reported";
    direct_requests "GET requests that clients would have sent to the under store without a cache";
    direct_bytes "Bytes that clients would have read from the under store without a cache";
    store_get_requests "GET requests for objects, sent to the under store";
    store_head_requests "HEAD requests sent to the under store";
    store_list_requests "LIST requests sent to the under store";
    store_write_requests "PUT, POST and copy requests sent to the under store";
    store_delete_requests "DELETE requests sent to the under store";
    store_read_bytes "Bytes received from the under store, listings included";
    store_write_bytes "Bytes sent to the under store";
    cache_mebibyte_seconds "Cache space in MiB, multiplied by the seconds for which it was held";
}

impl Usage {
    /// The name of the report row for free cache space, and for traffic whose namespace is unknown. It cannot clash
    /// with a namespace's path, which starts with a slash.
    pub const OTHERS: &'static str = "others";
    /// The name of the stored row whose `read_bytes` are the bytes that crossed zones. It is part of no total.
    pub const CROSS_ZONE: &'static str = "cross-zone";

    /// Returns the usage of a client that read `bytes` directly from the under store.
    pub fn fallback(bytes: u64) -> Usage {
        Usage { read_bytes: bytes, fallback_bytes: bytes, direct_bytes: bytes, ..Usage::default() }
    }

    pub fn is_zero(&self) -> bool {
        *self == Usage::default()
    }

    /// Returns the cache's share of the bytes read, from 0 to 1, or `None` if nothing was read.
    pub fn cache_share(&self) -> Option<f64> {
        (self.read_bytes > 0).then(|| (self.cached_bytes as f64 / self.read_bytes as f64).min(1.0))
    }

    /// Returns the under-store requests of all kinds.
    pub fn store_requests(&self) -> u64 {
        let others =
            [self.store_head_requests, self.store_list_requests, self.store_write_requests, self.store_delete_requests];
        others.into_iter().fold(self.store_get_requests, u64::saturating_add)
    }
}

impl AddAssign for Usage {
    fn add_assign(&mut self, other: Usage) {
        *self = self.combine(other, u64::saturating_add);
    }
}

impl Sub for Usage {
    type Output = Usage;
    fn sub(self, earlier: Usage) -> Usage {
        self.combine(earlier, u64::saturating_sub)
    }
}
