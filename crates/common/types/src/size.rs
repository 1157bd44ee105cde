//! Byte sizes: limits that clients and workers share, and human-readable formatting.

/// The length of the largest block that workers pack into shared files, whose descriptors they never lease. Larger
/// blocks gain little from a pack, and would lose short-circuit reads.
pub const PACKED_BYTES_MAX: u64 = 128 << 10;

const DISK_RESERVE_BYTES_MAX: u64 = 32 << 20;
/// The reserve is at most 1/N of a small file system.
const DISK_RESERVE_DIVISOR: u64 = 8;

/// The smallest number that would be printed as `1024.00`.
const NEXT_UNIT: f64 = 1023.995;

/// Returns the space that buffered writes leave on a file system of `total_bytes`. The journal of a store's mount is there
/// too, and the mount ends if that cannot grow.
pub fn disk_reserve_bytes(total_bytes: u64) -> u64 {
    DISK_RESERVE_BYTES_MAX.min(total_bytes / DISK_RESERVE_DIVISOR)
}

/// Formats a size with base 1024 in the largest unit that it reaches, as in `512B`, `5.50KB` or `4.01MB`.
pub fn size(bytes: u64) -> String {
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    #[allow(clippy::cast_precision_loss)] // Only two decimals are shown.
    let mut number = bytes as f64;
    for unit in ["KB", "MB", "GB", "TB"] {
        number /= 1024.0;
        if number < NEXT_UNIT {
            return format!("{number:.2}{unit}");
        }
    }
    format!("{:.2}PB", number / 1024.0)
}

/// Like [`size`], for a size that may be negative.
pub fn signed_size(bytes: i64) -> String {
    let sign = if bytes < 0 { "-" } else { "" };
    format!("{sign}{}", size(bytes.unsigned_abs()))
}
