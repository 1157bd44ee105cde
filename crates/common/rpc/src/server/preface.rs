//! Identifies the protocol from a connection's first bytes, and responds to unsupported ones.

use super::Core;
use crate::native;
use crate::security::LOGIN_PREFACE;
use crate::stream::Stream;
use bytes::Bytes;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// The preface of every HTTP/2 connection. The server requires HTTP/2 with prior knowledge.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The bytes that a client sends before its preface to request a dedicated thread.
pub const DEDICATED_PREFACE: &[u8] = b"GOOSEFS APART\r\n";
/// The start of a TLS handshake record.
const TLS_PREFACE: &[u8] = &[0x16, 0x03];
/// Maximum bytes of a foreign protocol's first line that are examined.
const FIRST_LINE_BYTES: usize = 8 << 10;
/// Time allowed for the rest of a foreign protocol's first line.
const FIRST_LINE_TIMEOUT: Duration = Duration::from_secs(2);
/// After its final response, the server keeps reading for this time and up to `LINGER_BYTES`. Closing a socket with
/// unread data resets it, which can discard the response.
const LINGER: Duration = Duration::from_secs(1);
const LINGER_BYTES: usize = 64 << 10;

/// The protocol detected from a client's first bytes.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Preface {
    /// The HTTP/2 preface and the bytes that followed it.
    Http2(Bytes),
    /// [`DEDICATED_PREFACE`], with the bytes that followed it.
    Dedicated(Vec<u8>),
    /// [`native::PREFACE`], with the bytes that followed it.
    Native(Vec<u8>),
    /// The first bytes of a TLS handshake.
    Tls(Vec<u8>),
    /// [`LOGIN_PREFACE`] inside TLS, with the bytes that followed it.
    Login(Vec<u8>),
    Foreign(ForeignProtocol),
    /// The client closed the connection without sending anything, as a port health check does.
    Closed,
}

/// A protocol that the server does not support.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ForeignProtocol {
    Http1,
    Tls,
    Unknown,
}

/// Reads until the client's protocol is known. The caller must apply a timeout.
///
/// - `bytes`: the bytes that were already read.
/// - `allows_dedicated`, `allows_native`: whether the port recognises [`DEDICATED_PREFACE`] and [`native::PREFACE`].
pub(super) async fn read(
    stream: &mut Stream,
    mut bytes: Vec<u8>,
    allows_dedicated: bool,
    allows_native: bool,
) -> io::Result<Preface> {
    let could_match = |bytes: &[u8], preface: &[u8]| preface.starts_with(&bytes[..bytes.len().min(preface.len())]);
    loop {
        if bytes.starts_with(PREFACE) {
            return Ok(Preface::Http2(Bytes::from(bytes)));
        }
        if allows_dedicated && bytes.starts_with(DEDICATED_PREFACE) {
            return Ok(Preface::Dedicated(bytes.split_off(DEDICATED_PREFACE.len())));
        }
        if allows_native && bytes.starts_with(native::PREFACE) {
            return Ok(Preface::Native(bytes.split_off(native::PREFACE.len())));
        }
        let security_preface = if stream.is_tls() { LOGIN_PREFACE } else { TLS_PREFACE };
        if let Some(rest) = bytes.strip_prefix(security_preface) {
            return Ok(if stream.is_tls() { Preface::Login(rest.to_vec()) } else { Preface::Tls(bytes) });
        }
        let needs_more_bytes = could_match(&bytes, PREFACE)
            || could_match(&bytes, security_preface)
            || (allows_dedicated && could_match(&bytes, DEDICATED_PREFACE))
            || (allows_native && could_match(&bytes, native::PREFACE));
        if !needs_more_bytes {
            break;
        }
        if stream.read_buf(&mut bytes).await? == 0 {
            return Ok(if bytes.is_empty() { Preface::Closed } else { Preface::Foreign(classify_foreign(&bytes)) });
        }
    }
    // The protocol is unsupported, but its first line may still identify it.
    let first_line = async {
        while bytes.first().is_some_and(u8::is_ascii_uppercase)
            && !bytes.contains(&b'\n')
            && bytes.len() < FIRST_LINE_BYTES
        {
            if stream.read_buf(&mut bytes).await? == 0 {
                break;
            }
        }
        io::Result::Ok(())
    };
    // Classify the bytes received so far, even if the line is incomplete.
    let _ = tokio::time::timeout(FIRST_LINE_TIMEOUT, first_line).await;
    Ok(Preface::Foreign(classify_foreign(&bytes)))
}

fn classify_foreign(bytes: &[u8]) -> ForeignProtocol {
    let first_line = bytes.split(|byte| *byte == b'\n').next().unwrap_or(&[]);
    if bytes.starts_with(TLS_PREFACE) {
        ForeignProtocol::Tls
    } else if first_line.windows(7).any(|window| window == b"HTTP/1.") {
        ForeignProtocol::Http1
    } else {
        ForeignProtocol::Unknown
    }
}

/// Describes this port to a client of a foreign protocol, in that protocol where possible, and closes the connection.
pub(super) async fn reject_foreign(stream: Stream, protocol: ForeignProtocol, core: &Core) {
    let (config, with) = (&core.config, if core.gate.accepts_tls() { "with" } else { "without" });
    let description =
        format!("This is the port of {}: it speaks gRPC over HTTP/2 {with} TLS. {}", config.name, config.hint);
    let description = description.trim_end();
    let bytes = match protocol {
        ForeignProtocol::Http1 => format!(
            "HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain; charset=utf-8\r\ncontent-length: {}\r\n\
             connection: close\r\n\r\n{description}\n",
            description.len() + 1
        )
        .into_bytes(),
        // A fatal "protocol version" alert. TLS alerts cannot carry a message.
        ForeignProtocol::Tls => vec![0x15, 0x03, 0x01, 0x00, 0x02, 0x02, 0x46],
        ForeignProtocol::Unknown => format!("{description}\n").into_bytes(),
    };
    send_and_close(stream, &bytes).await;
}

/// Tells a client that the server is at its connection limit, and closes the connection. A TLS client cannot read `why`,
/// but a full server should not spend a handshake on it.
pub(super) async fn reject_over_limit(stream: TcpStream, why: String) {
    let mut stream = Stream::Plain(stream);
    if let Ok(Ok(Preface::Native(_))) = tokio::time::timeout(LINGER, read(&mut stream, Vec::new(), false, true)).await {
        return send_and_close(stream, &native::refusal_frame(&tonic::Status::unavailable(why))).await;
    }
    let length = u32::try_from(8 + why.len()).expect("the message is short").to_be_bytes();
    // An empty SETTINGS, then GOAWAY for stream 0 with ENHANCE_YOUR_CALM (11).
    let mut bytes = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
    bytes.extend_from_slice(&length[1..]);
    bytes.extend_from_slice(&[7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 11]);
    bytes.extend_from_slice(why.as_bytes());
    send_and_close(stream, &bytes).await;
}

/// Sends the final `bytes` of a connection, and closes it without discarding them.
pub(crate) async fn send_and_close(mut stream: Stream, bytes: &[u8]) {
    let send_and_linger = async {
        stream.write_all(bytes).await?;
        stream.shutdown().await?;
        let mut remaining = LINGER_BYTES;
        let mut discarded = [0; 4096];
        while remaining > 0 {
            match stream.read(&mut discarded).await? {
                0 => break,
                count => remaining = remaining.saturating_sub(count),
            }
        }
        io::Result::Ok(())
    };
    // An error means that the client is already gone, so the response is not needed.
    let _ = tokio::time::timeout(LINGER, send_and_linger).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_protocols_are_classified() {
        assert_eq!(classify_foreign(b"GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n"), ForeignProtocol::Http1);
        assert_eq!(classify_foreign(b"POST / HTTP/1.0"), ForeignProtocol::Http1);
        assert_eq!(classify_foreign(&[0x16, 0x03, 0x01, 0x02]), ForeignProtocol::Tls);
        assert_eq!(classify_foreign(b"SSH-2.0-OpenSSH_9.2\r\n"), ForeignProtocol::Unknown);
        assert_eq!(
            classify_foreign(b"*1\r\n$4\r\nPING\r\nHTTP/1.1"),
            ForeignProtocol::Unknown,
            "only the first line counts"
        );
        assert_eq!(classify_foreign(b""), ForeignProtocol::Unknown);
    }
}
