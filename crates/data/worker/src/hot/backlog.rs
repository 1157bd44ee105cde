//! Counts the connections whose responses wait for the network, from the kernel's socket tables.

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A shorter send queue may only be waiting for a delayed acknowledgement.
const QUEUED_BYTES_MIN: u64 = 16 << 10;
/// The timer of a socket with unacknowledged data. A socket whose peer has stopped reading runs another one.
const RETRANSMIT_TIMER: &str = "01:";

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub struct Backlog {
    /// The connections with a long send queue.
    pub connections: u64,
    /// Those of them that wait for the network instead of for their client, and their queued bytes.
    pub in_transit_connections: u32,
    pub in_transit_bytes: u64,
}

struct Socket {
    local_port: u16,
    queued_bytes: u64,
    is_in_transit: bool,
}

/// Returns the backlog of the connections to the local `port`. A table that cannot be read counts as empty.
pub async fn measure(port: u16) -> Backlog {
    let count_all = move || {
        let tables: String = TABLES.into_iter().filter_map(|path| std::fs::read_to_string(path).ok()).collect();
        count(&tables, port)
    };
    tokio::task::spawn_blocking(count_all).await.unwrap_or_default()
}

fn count(table: &str, port: u16) -> Backlog {
    let mut backlog = Backlog::default();
    let sockets = table.lines().filter_map(parse);
    for socket in sockets.filter(|socket| socket.local_port == port && socket.queued_bytes >= QUEUED_BYTES_MIN) {
        backlog.connections += 1;
        if socket.is_in_transit {
            backlog.in_transit_connections += 1;
            backlog.in_transit_bytes += socket.queued_bytes;
        }
    }
    backlog
}

fn parse(line: &str) -> Option<Socket> {
    let mut fields = line.split_ascii_whitespace();
    let (_, port) = fields.nth(1)?.split_once(':')?;
    let (queued_bytes, _) = fields.nth(2)?.split_once(':')?;
    Some(Socket {
        local_port: u16::from_str_radix(port, 16).ok()?,
        queued_bytes: u64::from_str_radix(queued_bytes, 16).ok()?,
        is_in_transit: fields.next().is_some_and(|timer| timer.starts_with(RETRANSMIT_TIMER)),
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_long_send_queues_of_the_port_count() {
        let table = "sl local_address rem_address st tx_queue rx_queue\n\
                     0: 0100007F:23F3 0100007F:9C40 01 00020000:00000000 01:00000014\n\
                     3: 0100007F:23F3 0100007F:9C43 01 00030000:00000000 04:00000014\n\
                     1: 0100007F:23F3 0100007F:9C41 01 00000010:00020000\n\
                     2: 0100007F:9C42 0100007F:23F3 01 00020000:00000000\n";
        let expected = super::Backlog { connections: 2, in_transit_connections: 1, in_transit_bytes: 0x20000 };
        assert_eq!(super::count(table, 9203), expected);
    }
}
