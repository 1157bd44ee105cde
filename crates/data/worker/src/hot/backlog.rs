//! Counts the connections whose responses wait for the network, from the kernel's socket tables.

const TABLES: [&str; 2] = ["/proc/net/tcp", "/proc/net/tcp6"];
/// A shorter send queue may only be waiting for a delayed acknowledgement.
const QUEUED_BYTES_MIN: u64 = 16 << 10;

/// Returns the number of backlogged connections to the local `port`. A table that cannot be read counts as empty.
pub async fn connections(port: u16) -> u64 {
    let count_all = move || {
        let tables = TABLES.into_iter().filter_map(|path| std::fs::read_to_string(path).ok());
        tables.map(|table| count(&table, port)).sum::<u64>()
    };
    tokio::task::spawn_blocking(count_all).await.unwrap_or(0)
}

fn count(table: &str, port: u16) -> u64 {
    let sockets = table.lines().filter_map(parse);
    sockets.map(|(local_port, queued_bytes)| u64::from(local_port == port && queued_bytes >= QUEUED_BYTES_MIN)).sum()
}

/// Returns a socket's local port and the bytes in its send queue.
fn parse(line: &str) -> Option<(u16, u64)> {
    let mut fields = line.split_ascii_whitespace();
    let (_, port) = fields.nth(1)?.split_once(':')?;
    let (queued_bytes, _) = fields.nth(2)?.split_once(':')?;
    Some((u16::from_str_radix(port, 16).ok()?, u64::from_str_radix(queued_bytes, 16).ok()?))
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_long_send_queues_of_the_port_count() {
        let table = "sl local_address rem_address st tx_queue rx_queue\n\
                     0: 0100007F:23F3 0100007F:9C40 01 00020000:00000000\n\
                     1: 0100007F:23F3 0100007F:9C41 01 00000010:00020000\n\
                     2: 0100007F:9C42 0100007F:23F3 01 00020000:00000000\n";
        assert_eq!(super::count(table, 9203), 1);
    }
}
