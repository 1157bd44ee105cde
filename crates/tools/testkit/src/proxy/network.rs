//! The named networks between a client and the test store. They are fixed, so that figures stay comparable.

use std::io;
use std::os::fd::AsRawFd;
use std::str::FromStr;
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::time::Instant;

/// The standard remote store's latency per request.
pub const REMOTE_LATENCY: Duration = Duration::from_millis(20);
/// The standard remote store's bandwidth per connection.
pub const REMOTE_CONNECTION_BYTES_PER_S: u64 = 40_000_000;
/// The rate of one server-side copy request: 4 GB in 72 s, as reported for Amazon S3.
const COPY_BYTES_PER_S: u64 = 4_000_000_000 / 72;

/// The TCP payload of an Ethernet frame. A kernel sizes its send buffer in segments, which have 64 KiB on loopback.
const SEGMENT_BYTES: libc::c_int = 1448;
/// A receive buffer behind a shared link holds the data of this period, within the following limits.
const RECEIVE_BUFFER_MS: u64 = 10;
const RECEIVE_BUFFER_BYTES_MIN: usize = 16 << 10;
const RECEIVE_BUFFER_BYTES_MAX: usize = 4 << 20;

/// The delays and limits of a remote store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Network {
    /// Delay of every request.
    pub latency: Duration,
    pub connection_bytes_per_s: Option<u64>,
    /// The rate of a link that all connections share equally, in both directions together.
    pub link_bytes_per_s: Option<u64>,
    pub stragglers: Option<Stragglers>,
    /// Further requests get 503 `SlowDown`. An idle store accepts a burst of one second's requests.
    pub requests_per_s: Option<u32>,
    /// The rate of each `CopyObject` and `UploadPartCopy`.
    pub copy_bytes_per_s: Option<u64>,
}

/// Every `period`th request takes `delay` longer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stragglers {
    pub period: u64,
    pub delay: Duration,
}

impl Network {
    /// Adds no delay and sets no limit.
    pub const LOOPBACK: Network = Network {
        latency: Duration::ZERO,
        connection_bytes_per_s: None,
        link_bytes_per_s: None,
        stragglers: None,
        requests_per_s: None,
        copy_bytes_per_s: None,
    };

    /// 20 ms, and 40 MB/s per connection.
    ///
    /// The total is unlimited. Object stores limit each connection, and a limit on the total would hide serial code.
    pub const STANDARD: Network = Network {
        latency: REMOTE_LATENCY,
        connection_bytes_per_s: Some(REMOTE_CONNECTION_BYTES_PER_S),
        copy_bytes_per_s: Some(COPY_BYTES_PER_S),
        ..Network::LOOPBACK
    };

    /// 60 ms, and 10 Mbit/s in all.
    pub const OFFICE: Network = Network {
        latency: Duration::from_millis(60),
        connection_bytes_per_s: None,
        link_bytes_per_s: Some(10_000_000 / 8),
        ..Network::STANDARD
    };

    /// 100 ms, and 4 MB/s per connection.
    pub const WIDE: Network =
        Network { latency: Duration::from_millis(100), connection_bytes_per_s: Some(4_000_000), ..Network::STANDARD };

    /// The standard network, with 3 s more for every 40th request.
    pub const TAIL: Network =
        Network { stragglers: Some(Stragglers { period: 40, delay: Duration::from_secs(3) }), ..Network::STANDARD };

    /// The standard network, with at most 200 requests a second.
    pub const THROTTLED: Network = Network { requests_per_s: Some(200), ..Network::STANDARD };

    /// Returns the additional delay of the request with this number, counted from 1.
    pub(super) fn straggler_delay(&self, number: u64) -> Duration {
        match self.stragglers {
            Some(stragglers) if number.is_multiple_of(stragglers.period) => stragglers.delay,
            _ => Duration::ZERO,
        }
    }

    /// Makes a sender's TCP acknowledgements follow the shared link, if there is one. With loopback's buffers, the
    /// kernel would acknowledge megabytes that the link has not carried yet.
    ///
    /// Connections inherit the options from `listener`.
    pub(super) fn limit_buffers(&self, listener: &TcpListener) -> io::Result<()> {
        let Some(bytes_per_s) = self.link_bytes_per_s else { return Ok(()) };
        let buffer_bytes = usize::try_from(bytes_per_s / 1000 * RECEIVE_BUFFER_MS).unwrap_or(usize::MAX);
        let buffer_bytes = buffer_bytes.clamp(RECEIVE_BUFFER_BYTES_MIN, RECEIVE_BUFFER_BYTES_MAX);
        rustix::net::sockopt::set_socket_recv_buffer_size(listener, buffer_bytes)?;
        let value = SEGMENT_BYTES;
        let length = libc::socklen_t::try_from(size_of_val(&value)).expect("an int has four bytes");
        let socket = listener.as_raw_fd();
        // SAFETY: the descriptor is open, and the pointer and the length describe `value`, which outlives the call.
        let status =
            unsafe { libc::setsockopt(socket, libc::IPPROTO_TCP, libc::TCP_MAXSEG, (&raw const value).cast(), length) };
        if status == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }
}

impl FromStr for Network {
    type Err = String;

    fn from_str(name: &str) -> Result<Network, String> {
        match name {
            "standard" => Ok(Network::STANDARD),
            "office" => Ok(Network::OFFICE),
            "wide" => Ok(Network::WIDE),
            "tail" => Ok(Network::TAIL),
            "throttled" => Ok(Network::THROTTLED),
            _ => Err(format!("there is no network `{name}`; choose standard, office, wide, tail or throttled")),
        }
    }
}

/// A token bucket that holds one second's requests. A refused request takes no token.
pub(super) struct RequestLimit {
    interval: Duration,
    /// The time at which the bucket will be full again.
    full_at: Instant,
}

impl RequestLimit {
    pub(super) fn new(requests_per_s: u32, now: Instant) -> RequestLimit {
        RequestLimit { interval: Duration::from_secs(1) / requests_per_s.max(1), full_at: now }
    }

    /// Takes a token, or returns false if there is none.
    pub(super) fn try_acquire(&mut self, now: Instant) -> bool {
        let full_at = self.full_at.max(now) + self.interval;
        let is_allowed = full_at <= now + Duration::from_secs(1);
        if is_allowed {
            self.full_at = full_at;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_requests_above_the_rate_are_refused() {
        let accepted_in_ten_seconds = |offered_per_s: u32| {
            let start = Instant::now();
            let mut limit = RequestLimit::new(200, start);
            let arrivals =
                (0..10 * offered_per_s).map(|number| start + Duration::from_secs(1) * number / offered_per_s);
            arrivals.filter(|arrival| limit.try_acquire(*arrival)).count()
        };
        assert_eq!(accepted_in_ten_seconds(200), 2000);
        assert_eq!(accepted_in_ten_seconds(1000), 2199, "the rate, and the initial burst");
    }

    #[test]
    fn every_40th_request_of_the_tail_network_is_late() {
        let late: Vec<u64> = (1..=100).filter(|number| !Network::TAIL.straggler_delay(*number).is_zero()).collect();
        assert_eq!(late, [40, 80]);
    }
}
