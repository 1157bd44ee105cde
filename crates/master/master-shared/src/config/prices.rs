//! Prices, and the cost estimate that is calculated from them.

use types::Usage;

/// The calculation of [`Prices::estimate`], for display next to its results.
pub const FORMULA: [&str; 4] = [
    "without cache = client reads × GET price + client read bytes × traffic price",
    "with cache = (GETs + HEADs) × GET price + LISTs × LIST price + bytes from the store × traffic price \
     + cross-zone bytes × cross-zone price",
    "cache = GiB-months of cache space × cache price",
    "saved = without cache − with cache − cache",
];

const GIB: f64 = 1024.0 * 1024.0 * 1024.0;
/// One GiB for a month of 730 hours.
const GIB_MONTH_IN_MIB_SECONDS: f64 = 1024.0 * 730.0 * 3600.0;

#[derive(Clone, Debug, Default)]
pub struct Prices {
    /// A label for display. It does not affect the calculation.
    pub currency: String,
    /// The price of 1,000 GET or HEAD requests.
    pub get_per_1000: f64,
    pub list_per_1000: f64,
    /// The price of one GiB read from the under store.
    pub traffic_per_gib: f64,
    pub cache_per_gib_month: f64,
    /// The price of one GiB sent between two zones.
    pub cross_zone_per_gib: f64,
}

/// Estimated costs. Writes are excluded, because clients would send them with or without a cache.
#[derive(Clone, Copy, PartialEq, Debug, Default)]
pub struct Estimate {
    /// The under store's bill if clients had read it directly.
    pub without_cache: f64,
    /// The under store's bill for the reads and lookups that it was sent, and the cost of cross-zone traffic.
    pub with_cache: f64,
    /// The cost of the cache space.
    pub cache: f64,
}

impl Prices {
    /// Like [`Prices::estimate`], and adds the cost of the bytes that crossed zones.
    pub fn estimate_with_zones(&self, usage: &Usage, cross_zone_bytes: u64) -> Estimate {
        let mut estimate = self.estimate(usage);
        estimate.with_cache += self.cross_zone_cost(cross_zone_bytes);
        estimate
    }

    pub fn cross_zone_cost(&self, bytes: u64) -> f64 {
        bytes as f64 / GIB * self.cross_zone_per_gib
    }

    pub fn estimate(&self, usage: &Usage) -> Estimate {
        let bill = |gets: u64, lists: u64, bytes: u64| {
            (gets as f64 * self.get_per_1000 + lists as f64 * self.list_per_1000) / 1000.0
                + bytes as f64 / GIB * self.traffic_per_gib
        };
        let gets = usage.store_get_requests.saturating_add(usage.store_head_requests);
        Estimate {
            without_cache: bill(usage.direct_requests, 0, usage.direct_bytes),
            with_cache: bill(gets, usage.store_list_requests, usage.store_read_bytes),
            cache: usage.cache_mebibyte_seconds as f64 / GIB_MONTH_IN_MIB_SECONDS * self.cache_per_gib_month,
        }
    }
}

impl Estimate {
    /// Returns the net savings, which are negative if the cache cost more than it saved.
    pub fn saved(&self) -> f64 {
        self.without_cache - self.with_cache - self.cache
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn savings_follow_the_formula_and_can_be_negative() {
        let prices = Prices {
            get_per_1000: 1.0,
            list_per_1000: 10.0,
            traffic_per_gib: 100.0,
            cache_per_gib_month: 1000.0,
            ..Prices::default()
        };
        let usage = Usage {
            direct_requests: 9_000,
            direct_bytes: 4 << 30,
            store_get_requests: 1_000,
            store_head_requests: 2_000,
            store_list_requests: 500,
            store_read_bytes: 1 << 30,
            store_write_requests: 7,
            store_write_bytes: 7 << 30,
            cache_mebibyte_seconds: 512 * 730 * 3600,
            ..Usage::default()
        };
        let estimate = prices.estimate(&usage);
        assert_eq!(estimate, Estimate { without_cache: 409.0, with_cache: 108.0, cache: 500.0 });
        assert_eq!(estimate.saved(), -199.0);
    }
}
