//! The login exchange, which follows the TLS handshake: a preface and a `Hello` frame with a `LoginRequest`, answered
//! by an empty `Welcome` or a `Fault`.

use super::unauthenticated;
use crate::auth::sasl::MAX_HANDSHAKE_BYTES;
use crate::native::wire::{Frame, FrameError, Kind, put, take};
use crate::native::{decode_fault, write};
use crate::stream::Stream;
use bytes::BytesMut;
use prost::Message;
use proto::internal::LoginRequest;
use std::io;
use std::sync::LazyLock;
use tokio::io::AsyncReadExt;
use tokio_rustls::TlsStream;
use tonic::Status;

/// The credential that a client presents instead of a certificate.
pub use proto::internal::login_request::Proof as LoginProof;

pub(crate) const LOGIN_PREFACE: &[u8] = b"GOOSEFS LOGIN\r\n";
/// Leaves space for the largest Kerberos tickets, which Active Directory issues.
const FRAME_BYTES_MAX: usize = MAX_HANDSHAKE_BYTES + (64 << 10);

/// Identifies the running kernel. It is never empty, because an empty id denotes a TCP client.
pub(super) static BOOT_ID: LazyLock<String> = LazyLock::new(|| {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_else(|_| "unknown".to_owned())
});

/// A value that only the two ends of one TLS connection share (RFC 9266).
pub type ChannelBinding = [u8; 32];

pub(super) fn channel_binding(stream: &Stream) -> Result<ChannelBinding, Status> {
    let label = b"EXPORTER-Channel-Binding";
    let Stream::Tls(tls) = stream else { return Err(unauthenticated("a login needs TLS")) };
    let exported = match &**tls {
        TlsStream::Client(tls) => tls.get_ref().1.export_keying_material([0; 32], label, None),
        TlsStream::Server(tls) => tls.get_ref().1.export_keying_material([0; 32], label, None),
    };
    exported.map_err(|error| unauthenticated(error.to_string()))
}

/// Sends a request and returns the server's decision.
pub(super) async fn request(stream: &mut Stream, request: &LoginRequest) -> io::Result<Result<(), Status>> {
    let mut out = BytesMut::from(LOGIN_PREFACE);
    put(&mut out, Kind::Hello, 0, 0, &request.encode_to_vec());
    write(stream, &out, &[]).await?;
    let frame = read_frame(stream, &mut BytesMut::new()).await?.map_err(io::Error::other)?;
    match frame.kind {
        Kind::Welcome => Ok(Ok(())),
        Kind::Fault => Ok(Err(decode_fault(&frame))),
        other => Err(io::Error::other(FrameError::Place(other))),
    }
}

/// Reads a request. `input` holds the bytes that followed the preface, and keeps those after the request.
pub(super) async fn receive(stream: &mut Stream, input: &mut BytesMut) -> io::Result<Result<LoginRequest, Status>> {
    let request = read_frame(stream, input).await?.map_err(|error| error.to_string()).and_then(decode);
    Ok(request.map_err(|why| unauthenticated(format!("the login request is invalid: {why}"))))
}

pub(super) async fn welcome(stream: &mut Stream) -> io::Result<()> {
    let mut out = BytesMut::new();
    put(&mut out, Kind::Welcome, 0, 0, &[]);
    write(stream, &out, &[]).await
}

fn decode(frame: Frame) -> Result<LoginRequest, String> {
    if frame.kind != Kind::Hello {
        return Err(FrameError::Place(frame.kind).to_string());
    }
    LoginRequest::decode(frame.body).map_err(|error| error.to_string())
}

async fn read_frame(stream: &mut Stream, input: &mut BytesMut) -> io::Result<Result<Frame, FrameError>> {
    loop {
        if let Some(frame) = take(input, FRAME_BYTES_MAX).transpose() {
            return Ok(frame);
        }
        if stream.read_buf(input).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::sasl::parse_plain;

    #[test]
    fn fuzz_login_request() {
        let sample = LoginRequest {
            proof: Some(LoginProof::Token("token".into())),
            plain: Some("ann\0gateway\0goosefs-groups\nstaff\n".into()),
            boot_id: "boot".to_owned(),
        };
        testkit::fuzz::fuzz("login_request", &[sample.encode_to_vec()], |bytes| {
            let request = decode(Frame { kind: Kind::Hello, number: 0, call: 0, body: bytes.to_vec().into() });
            let _ = request.map(|request| request.plain.map(|plain| parse_plain(&plain)));
        });
    }
}
