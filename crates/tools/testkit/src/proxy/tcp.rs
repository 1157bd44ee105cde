//! Proxies one connection of any protocol.

use super::fault::{Fault, Faults, Side};
use super::frame::Frame;
use super::http1::{Body, Outcome, ignore};
use super::{End, Link};
use bytes::BytesMut;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;

pub(super) async fn serve(client: &mut TcpStream, link: &Link) -> io::Result<End> {
    let _in_flight = link.shared.counters.in_flight.enter();
    let faults = link.shared.admit("TCP", "");
    link.shared.delay(&faults).await;
    if faults.list.iter().any(|fault| matches!(fault, Fault::Status(_))) {
        return Ok(End::Reset); // Plain TCP has no status to respond with.
    }
    if faults.list.contains(&Fault::Unanswered) {
        return Ok(ignore(client, &faults).await);
    }
    let mut server = link.shared.connect().await?;
    let (mut client_in, mut client_out) = client.split();
    let (mut server_in, mut server_out) = server.split();
    let up = forward(link, Side::Request, &faults, &mut client_in, &mut server_out);
    let down = forward(link, Side::Response, &faults, &mut server_in, &mut client_out);
    // Either direction may end before the other, but a reset in one ends both.
    let ends = tokio::try_join!(up, down);
    Ok(if ends.is_ok() { End::Clean } else { End::Reset })
}

async fn forward(
    link: &Link,
    side: Side,
    faults: &Faults,
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
) -> io::Result<()> {
    let mut body = Body::new(link, side, Frame::UntilClose, faults);
    match body.forward(from, to, &mut BytesMut::new()).await? {
        Outcome::Complete | Outcome::Truncated => to.shutdown().await,
        Outcome::Cut => Err(io::ErrorKind::ConnectionReset.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proxy::{Network, Protocol, Shared};
    use std::sync::Arc;
    use tokio::time::Instant;

    /// Returns the simulated seconds in which four connections forward 10 MB each. HTTP bodies take the same path.
    async fn transfer_seconds(total_bytes_per_s: Option<u64>, connection_bytes_per_s: Option<u64>) -> f64 {
        let shared = Arc::new(Shared::new(([127, 0, 0, 1], 0).into(), Protocol::Tcp, Network::LOOPBACK));
        shared.limit.set(total_bytes_per_s);
        let sent = vec![7; 10_000_000];
        let transfer = async |_| {
            let link = Link::new(shared.clone(), connection_bytes_per_s);
            let faults = shared.admit("TCP", "");
            let mut received = Vec::new();
            forward(&link, Side::Response, &faults, &mut sent.as_slice(), &mut received).await.unwrap();
            assert_eq!(received.len(), sent.len());
        };
        let start = Instant::now();
        futures::future::join_all((0..4).map(&transfer)).await;
        start.elapsed().as_secs_f64()
    }

    #[tokio::test(start_paused = true)]
    async fn transfers_are_neither_faster_nor_slower_than_the_limit() {
        let seconds = [
            transfer_seconds(Some(40_000_000), None).await,
            transfer_seconds(None, Some(10_000_000)).await,
            transfer_seconds(Some(40_000_000), Some(20_000_000)).await,
        ];
        assert!(seconds.iter().all(|took| (0.99..1.01).contains(took)), "40 MB at 40 MB/s took {seconds:?} s");
    }
}
