//! The counts behind `goosefs top`: where readers got their bytes, and what they waited for.

mod table;

pub use table::{ActivityRow, ActivityTable};

use serde::Serialize;
use std::iter::Sum;
use std::ops::AddAssign;
use std::time::Duration;

macro_rules! activity {
    ($($field:ident $help:literal;)*) => {
        /// The reads of some period. The waits of concurrent calls add up. Arithmetic saturates.
        #[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
        #[serde(rename_all = "camelCase")]
        pub struct Activity {
            $(#[doc = $help] pub $field: u64,)*
            /// Whether `waited_reads` is too low, because a server before 0.7.0 has counted some of the reads.
            #[serde(skip)]
            pub lacks_waited_reads: bool,
        }

        impl AddAssign for Activity {
            #[inline]
            fn add_assign(&mut self, other: Activity) {
                $(self.$field = self.$field.saturating_add(other.$field);)*
                self.lacks_waited_reads = self.lacks_waited_reads || other.lacks_waited_reads;
            }
        }
    };
}

activity! {
    reads "Reads of a block, or of a part of one";
    waited_reads "The part of `reads` that started or joined a fetch from the under store";
    cache_bytes "Bytes that were cache hits";
    prefetched_bytes "Bytes read for the first time after a prefetch or a load had cached them";
    store_bytes "Bytes that a worker fetched from the under store for the read";
    uncached_bytes "The part of `store_bytes` that a policy or the client kept out of the cache";
    direct_bytes "Bytes that the client read from the under store itself";
    rechecks "Calls that waited for a recheck of known metadata";
    store_wait_us "Time spent waiting for data or new metadata from the under store";
    recheck_wait_us "Time spent waiting for rechecks";
    limit_wait_us "Time spent waiting for rate limits";
    cache_wait_us "Time that workers took to find and read cached data";
}

impl Activity {
    /// Converts a duration to the unit of the waits.
    pub fn micros(duration: Duration) -> u64 {
        u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
    }

    /// Returns the bytes read from all sources.
    pub fn bytes(&self) -> u64 {
        self.cache_bytes.saturating_add(self.prefetched_bytes).saturating_add(self.missed_bytes())
    }

    /// Returns the bytes that came from the under store on demand, through a worker or directly.
    pub fn missed_bytes(&self) -> u64 {
        self.store_bytes.saturating_add(self.direct_bytes)
    }

    /// Returns the sum of all waits.
    pub fn wait_us(&self) -> u64 {
        [self.store_wait_us, self.recheck_wait_us, self.limit_wait_us]
            .into_iter()
            .fold(self.cache_wait_us, u64::saturating_add)
    }

    /// Returns the hits' share of the bytes, from 0 to 1, or `None` if nothing was read.
    pub fn hit_ratio(&self) -> Option<f64> {
        (self.bytes() > 0).then(|| self.cache_bytes as f64 / self.bytes() as f64)
    }

    /// Returns `waited_reads`, unless it is incomplete.
    pub fn known_waited_reads(&self) -> Option<u64> {
        (!self.lacks_waited_reads).then_some(self.waited_reads)
    }

    /// Returns the share of the reads that waited, from 0 to 1, or `None` if it is unknown or nothing was read.
    pub fn waited_share(&self) -> Option<f64> {
        // A long read can begin before the period, and wait within it.
        let waited_reads = self.known_waited_reads()?.min(self.reads);
        (self.reads > 0).then(|| waited_reads as f64 / self.reads as f64)
    }

    /// Measures how busy a part of `total` is: the largest of its shares of the bytes, the reads and the waits.
    pub fn share_of(&self, total: &Activity) -> f64 {
        let share = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
        share(self.bytes(), total.bytes())
            .max(share(self.reads, total.reads))
            .max(share(self.wait_us(), total.wait_us()))
    }
}

impl Sum for Activity {
    fn sum<I: Iterator<Item = Activity>>(parts: I) -> Activity {
        let mut total = Activity::default();
        parts.for_each(|part| total += part);
        total
    }
}
