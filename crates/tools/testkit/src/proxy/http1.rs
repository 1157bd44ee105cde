//! Proxies one HTTP/1 connection and applies faults to each request.

use super::fault::{Fault, Faults, Side};
use super::frame::{BadChunk, Chunk, Frame};
use super::log::LogGuard;
use super::{End, Link};
use bytes::{Buf, BytesMut};
use std::io;
use std::sync::atomic::Ordering;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;

/// Maximum size of a message head.
const HEAD_BYTES_MAX: usize = 256 << 10;
const HEADERS_MAX: usize = 256;
/// Size of one read without a bandwidth limit. It is large to keep the cost per byte low.
const READ_BYTES: usize = 512 << 10;

/// The fields of a message head that the proxy needs.
struct Head {
    /// Length of the head in bytes, including the empty line.
    len: usize,
    method: String,
    target: String,
    status: u16,
    content_length: Option<u64>,
    chunked: bool,
    /// Whether the sender closes the connection after this message.
    closes: bool,
    copy_source: Option<String>,
    copy_range: Option<String>,
}

/// The result of forwarding a body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Complete,
    /// The body stopped early, and the connection must close normally.
    Truncated,
    /// The connection must be reset.
    Cut,
}

pub(super) async fn serve(client: &mut TcpStream, link: &Link) -> io::Result<End> {
    let mut server: Option<(TcpStream, BytesMut)> = None;
    let mut from_client = BytesMut::new();
    loop {
        let Some(request) = next_request(client, &mut from_client, &mut server).await? else { return Ok(End::Clean) };
        let _in_flight = link.shared.counters.in_flight.enter();
        let _logged = LogGuard::start(link, &request.method, &request.target, request.copy_source.is_some());
        let faults = link.shared.admit(&request.method, &request.target);
        link.shared.delay(&faults).await;
        if let Some(status) =
            faults.list.iter().find_map(|fault| if let Fault::Status(code) = fault { Some(*code) } else { None })
        {
            from_client.advance(request.len);
            send_error(client, &mut from_client, &request, status, &faults, link).await?;
            continue;
        }
        if faults.list.contains(&Fault::Late) {
            return forward_late(client, &mut from_client, &request, &faults, link).await;
        }
        if faults.list.contains(&Fault::Unanswered) {
            from_client.advance(request.len);
            discard_body(client, &mut from_client, &request, &faults, link).await?;
            return Ok(ignore(client, &faults).await);
        }
        if let Some(source) = &request.copy_source {
            link.shared.delay_copy(source, request.copy_range.as_deref()).await;
        }
        let (mut upstream, mut from_server) = match server.take() {
            Some(connected) => connected,
            None => (link.shared.connect().await?, BytesMut::new()),
        };
        let end = exchange(client, &mut from_client, &mut upstream, &mut from_server, &request, &faults, link).await?;
        match end {
            Some(end) => return Ok(end),
            None => server = Some((upstream, from_server)),
        }
    }
}

/// Waits for the next request. Returns `None` if the client or the server has closed the idle connection. The client
/// then learns, as it would without a proxy, that the connection cannot be reused.
async fn next_request(
    client: &mut TcpStream,
    from_client: &mut BytesMut,
    server: &mut Option<(TcpStream, BytesMut)>,
) -> io::Result<Option<Head>> {
    let request = read_head(client, from_client, Kind::Request);
    let Some((server, from_server)) = server else { return request.await };
    tokio::pin!(request);
    loop {
        tokio::select! {
            biased;
            request = &mut request => return request,
            read = server.read_buf(from_server) => if read? == 0 { return Ok(None) },
        }
    }
}

/// Forwards one request and its response. Returns `None` if both connections can be reused.
async fn exchange(
    client: &mut TcpStream,
    from_client: &mut BytesMut,
    upstream: &mut TcpStream,
    from_server: &mut BytesMut,
    request: &Head,
    faults: &Faults,
    link: &Link,
) -> io::Result<Option<End>> {
    let (mut client_in, mut client_out) = client.split();
    let (mut server_in, mut server_out) = upstream.split();

    link.throttle(request.len).await;
    server_out.write_all(&from_client[..request.len]).await?;
    from_client.advance(request.len);
    let up = async {
        let mut body = Body::new(link, Side::Request, request.frame(), faults);
        body.forward(&mut client_in, &mut server_out, from_client).await
    };
    let down = forward_response(&mut server_in, from_server, &mut client_out, request, faults, link);
    tokio::pin!(up, down);

    // A response, such as an error or "100 Continue", may arrive before the request body is complete.
    let (up, (down, closes)) = tokio::select! {
        up = &mut up => match up {
            Ok(Outcome::Complete) => (Outcome::Complete, down.await?),
            Ok(outcome) => (outcome, (Outcome::Complete, true)),
            // The server has stopped reading. Its response still goes to the client.
            Err(_) => match down.await? {
                (Outcome::Complete, _) => return Ok(Some(End::Early)),
                (outcome, closes) => (Outcome::Complete, (outcome, closes)),
            },
        },
        down = &mut down => {
            // The response is complete, but the last bytes of the request may still be in flight.
            let (outcome, closes) = down?;
            match futures::poll!(&mut up) {
                std::task::Poll::Ready(up) => (up?, (outcome, closes)),
                std::task::Poll::Pending if outcome == Outcome::Cut => (Outcome::Cut, (outcome, true)),
                std::task::Poll::Pending => return Ok(Some(End::Early)),
            }
        }
    };
    Ok(match (up, down) {
        (Outcome::Cut, _) | (_, Outcome::Cut) => Some(End::Reset),
        (Outcome::Truncated, _) | (_, Outcome::Truncated) => Some(End::Clean),
        (Outcome::Complete, Outcome::Complete) => (closes || request.closes).then_some(End::Clean),
    })
}

/// Buffers the whole request, and forwards it when the rules are cleared, whether or not the client is still connected.
async fn forward_late(
    client: &mut TcpStream,
    from_client: &mut BytesMut,
    request: &Head,
    faults: &Faults,
    link: &Link,
) -> io::Result<End> {
    let mut buffered = from_client[..request.len].to_vec();
    from_client.advance(request.len);
    let mut no_faults = faults.none();
    let mut body = Body::new(link, Side::Request, request.frame(), &no_faults);
    if body.forward(client, &mut buffered, from_client).await? != Outcome::Complete {
        return Ok(End::Reset);
    }
    link.shared.counters.late_buffered.fetch_add(1, Ordering::Relaxed);
    drop(no_faults.cleared.changed().await);
    let mut server = link.shared.connect().await?;
    server.write_all(&buffered).await?;
    let mut from_server = BytesMut::new();
    let response_head = read_head(&mut server, &mut from_server, Kind::Response).await?;
    link.shared.counters.late_completed.fetch_add(u64::from(response_head.is_some()), Ordering::Relaxed);
    forward_response(&mut server, &mut from_server, client, request, &no_faults, link).await?;
    Ok(End::Clean)
}

/// Forwards the server's response, including interim responses. Returns the outcome, and whether the server closes the
/// connection afterwards.
async fn forward_response(
    server: &mut (impl AsyncRead + Unpin),
    from_server: &mut BytesMut,
    client: &mut (impl AsyncWrite + Unpin),
    request: &Head,
    faults: &Faults,
    link: &Link,
) -> io::Result<(Outcome, bool)> {
    loop {
        let Some(head) = read_head(server, from_server, Kind::Response).await? else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        link.status.store(head.status, Ordering::Relaxed);
        if request.method == "HEAD"
            && head.status == 200
            && link.shared.network.copy_bytes_per_s.is_some()
            && let Some(bytes) = head.content_length
        {
            link.shared.object_sizes.lock().record(&request.target, bytes);
        }
        let mut frame = head.frame();
        if request.method == "HEAD" || head.status / 100 == 1 || matches!(head.status, 204 | 304) {
            frame = Frame::Length(0);
        }
        let length_error =
            faults.list.iter().find_map(|fault| if let Fault::Length(delta) = fault { Some(*delta) } else { None });
        let declared_length = match (length_error, &frame) {
            (Some(delta), Frame::Length(length)) if head.status / 100 != 1 => Some(length.saturating_add_signed(delta)),
            _ => None,
        };
        link.throttle(head.len).await;
        match declared_length {
            Some(declared_length) => {
                client.write_all(&with_content_length(&from_server[..head.len], declared_length)).await?
            }
            None => client.write_all(&from_server[..head.len]).await?,
        }
        from_server.advance(head.len);
        if head.status / 100 == 1 && head.status != 101 {
            continue;
        }
        let mut body = Body::new(link, Side::Response, frame, faults);
        if let Some(declared_length) = declared_length {
            body.plan.truncate_at =
                Some(body.plan.truncate_at.map_or(declared_length, |offset| offset.min(declared_length)));
        }
        let outcome = body.forward(server, client, from_server).await?;
        // If the declared length exceeds the body, the client waits for more bytes until the connection closes.
        let outcome =
            if declared_length.is_some() && outcome == Outcome::Complete { Outcome::Truncated } else { outcome };
        return Ok((outcome, head.closes));
    }
}

/// Sends nothing until the client closes the connection or the rules are cleared.
pub(super) async fn ignore(client: &mut TcpStream, faults: &Faults) -> End {
    let mut cleared = faults.cleared.clone();
    let mut sink = tokio::io::sink();
    tokio::select! {
        _ = cleared.changed() => {}
        _ = tokio::io::copy(client, &mut sink) => {}
    }
    End::Reset
}

/// Receives the request body at the link's rate, and discards it.
async fn discard_body(
    client: &mut TcpStream,
    from_client: &mut BytesMut,
    request: &Head,
    faults: &Faults,
    link: &Link,
) -> io::Result<()> {
    let mut body = Body::new(link, Side::Request, request.frame(), &faults.none());
    body.forward(client, &mut tokio::io::sink(), from_client).await?;
    Ok(())
}

/// Discards the request body, and sends an error response on behalf of the server.
async fn send_error(
    client: &mut TcpStream,
    from_client: &mut BytesMut,
    request: &Head,
    status: u16,
    faults: &Faults,
    link: &Link,
) -> io::Result<()> {
    discard_body(client, from_client, request, faults, link).await?;
    let (reason, code) = match status {
        500 => ("Internal Server Error", "InternalError"),
        503 => ("Slow Down", "SlowDown"),
        403 => ("Forbidden", "AccessDenied"),
        404 => ("Not Found", "NoSuchKey"),
        _ => ("Injected", "InjectedFault"),
    };
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>{code}</Code>\
         <Message>injected by the fault proxy</Message></Error>"
    );
    let body = if request.method == "HEAD" { "" } else { &text };
    let head = format!(
        "HTTP/1.1 {status} {reason}\r\nContent-Type: application/xml\r\nContent-Length: {}\r\n\r\n",
        text.len()
    );
    client.write_all(format!("{head}{body}").as_bytes()).await
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Request,
    Response,
}

/// Reads until `buffer` starts with a complete head, which is left in the buffer. Returns `None` if the peer closed the
/// connection before the first byte.
async fn read_head(from: &mut (impl AsyncRead + Unpin), buffer: &mut BytesMut, kind: Kind) -> io::Result<Option<Head>> {
    loop {
        if !buffer.is_empty()
            && let Some(head) = parse(buffer, kind)?
        {
            return Ok(Some(head));
        }
        if buffer.len() > HEAD_BYTES_MAX {
            return Err(invalid_data("the head of a message is too long"));
        }
        buffer.reserve(8 << 10);
        match from.read_buf(buffer).await? {
            0 if buffer.is_empty() => return Ok(None),
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            _ => {}
        }
    }
}

fn parse(bytes: &[u8], kind: Kind) -> io::Result<Option<Head>> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let not_http = |error: httparse::Error| invalid_data(&format!("not HTTP/1: {error}"));
    let (len, mut head) = match kind {
        Kind::Request => {
            let mut request = httparse::Request::new(&mut headers);
            let httparse::Status::Complete(len) = request.parse(bytes).map_err(not_http)? else { return Ok(None) };
            let (method, target) = (request.method.unwrap_or("").to_owned(), request.path.unwrap_or("").to_owned());
            (len, Head { method, target, ..Head::new(request.version) })
        }
        Kind::Response => {
            let mut response = httparse::Response::new(&mut headers);
            let httparse::Status::Complete(len) = response.parse(bytes).map_err(not_http)? else { return Ok(None) };
            (len, Head { status: response.code.unwrap_or(0), ..Head::new(response.version) })
        }
    };
    head.len = len;
    for header in headers.iter().take_while(|header| !header.name.is_empty()) {
        let value = std::str::from_utf8(header.value).unwrap_or("").trim();
        if header.name.eq_ignore_ascii_case("content-length") {
            head.content_length = Some(value.parse().map_err(|_| invalid_data("Content-Length is not a number"))?);
        } else if header.name.eq_ignore_ascii_case("transfer-encoding") {
            head.chunked = value.to_ascii_lowercase().contains("chunked");
        } else if header.name.eq_ignore_ascii_case("connection") {
            let value = value.to_ascii_lowercase();
            head.closes = value.contains("close") || head.closes && !value.contains("keep-alive");
        } else if header.name.eq_ignore_ascii_case("x-amz-copy-source") {
            head.copy_source = Some(value.to_owned());
        } else if header.name.eq_ignore_ascii_case("x-amz-copy-source-range") {
            head.copy_range = Some(value.to_owned());
        }
    }
    Ok(Some(head))
}

impl Head {
    fn new(version: Option<u8>) -> Head {
        Head {
            len: 0,
            method: String::new(),
            target: String::new(),
            status: 0,
            content_length: None,
            chunked: false,
            closes: version == Some(0),
            copy_source: None,
            copy_range: None,
        }
    }

    fn frame(&self) -> Frame {
        match (self.chunked, self.content_length) {
            (true, _) => Frame::Chunked(Chunk::Size(String::new())),
            (false, Some(length)) => Frame::Length(length),
            // A request without a length has no body. A response without a length ends when the connection closes.
            (false, None) if self.status == 0 => Frame::Length(0),
            (false, None) => Frame::UntilClose,
        }
    }
}

fn with_content_length(head: &[u8], declared_length: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(head.len() + 8);
    for line in head.split_inclusive(|byte| *byte == b'\n') {
        let name = line.split(|byte| *byte == b':').next().unwrap_or(line);
        if name.eq_ignore_ascii_case(b"content-length") {
            out.extend_from_slice(format!("Content-Length: {declared_length}\r\n").as_bytes());
        } else {
            out.extend_from_slice(line);
        }
    }
    out
}

/// A body that is being forwarded, with its faults.
pub(super) struct Body<'a> {
    link: &'a Link,
    side: Side,
    frame: Frame,
    plan: Plan,
    /// Ends a hang when the rules are cleared.
    cleared: watch::Receiver<u64>,
    /// Body bytes forwarded so far.
    forwarded_bytes: u64,
}

/// The faults of one body, by position.
#[derive(Default)]
struct Plan {
    cut_at: Option<u64>,
    truncate_at: Option<u64>,
    hang_at: Option<u64>,
    flips: Vec<u64>,
}

impl<'a> Body<'a> {
    pub(super) fn new(link: &'a Link, side: Side, frame: Frame, faults: &Faults) -> Body<'a> {
        let mut plan = Plan::default();
        for fault in &faults.list {
            match fault {
                Fault::Cut { side: fault_side, after_bytes } if *fault_side == side => plan.cut_at = Some(*after_bytes),
                Fault::Hang { side: fault_side, after_bytes } if *fault_side == side => {
                    plan.hang_at = Some(*after_bytes)
                }
                Fault::Flip { side: fault_side, at: offset } if *fault_side == side => plan.flips.push(*offset),
                Fault::Truncate { after_bytes } if side == Side::Response => plan.truncate_at = Some(*after_bytes),
                Fault::Cut { .. }
                | Fault::Hang { .. }
                | Fault::Flip { .. }
                | Fault::Truncate { .. }
                | Fault::Delay(_)
                | Fault::Late
                | Fault::Unanswered
                | Fault::Status(_)
                | Fault::Length(_) => {}
            }
        }
        Body { link, side, frame, plan, cleared: faults.cleared.clone(), forwarded_bytes: 0 }
    }

    /// Forwards the body until it ends or a fault stops it. On entry, `buffer` holds the bytes already read. On return,
    /// it holds the start of the next message. Fails if the receiver has disconnected.
    pub(super) async fn forward(
        &mut self,
        from: &mut (impl AsyncRead + Unpin),
        to: &mut (impl AsyncWrite + Unpin),
        buffer: &mut BytesMut,
    ) -> io::Result<Outcome> {
        loop {
            if let Some(outcome) = self.drain(to, buffer).await? {
                return Ok(outcome);
            }
            let read_bytes = self.link.chunk_bytes(READ_BYTES);
            let wanted = match &self.frame {
                // Reads no further than the body, because any later bytes belong to the next message.
                Frame::Length(remaining) => {
                    usize::try_from(*remaining).map_or(read_bytes, |remaining| remaining.min(read_bytes))
                }
                Frame::Chunked(_) | Frame::UntilClose => read_bytes,
            };
            buffer.reserve(wanted);
            let mut limited = (&mut *from).take(wanted as u64);
            match (limited.read_buf(buffer).await, &self.frame) {
                (Ok(1..), _) => {}
                (Ok(0), Frame::UntilClose) => return self.end().await,
                // The sender disconnected, so the proxy resets the connection too.
                (Ok(0), Frame::Length(_) | Frame::Chunked(_)) | (Err(_), _) => return Ok(Outcome::Cut),
            }
        }
    }

    /// Sends the part of the body that is in `buffer`. Returns `Some` if the body has ended.
    async fn drain(
        &mut self,
        to: &mut (impl AsyncWrite + Unpin),
        buffer: &mut BytesMut,
    ) -> io::Result<Option<Outcome>> {
        // Selects the bytes to send: all framing, and the body up to the first fault that stops it.
        let (mut consumed, mut body_bytes) = (0, 0u64);
        let stop = [self.plan.cut_at, self.plan.truncate_at, self.plan.hang_at].into_iter().flatten().min();
        let mut stopped = stop == Some(self.forwarded_bytes);
        while !stopped
            && let Some(span) = self.frame.next(buffer, consumed).map_err(|BadChunk| invalid_data("a broken chunk"))?
        {
            let mut end = span.range.end;
            if span.is_body {
                let offset = self.forwarded_bytes + body_bytes;
                if let Some(stop) = stop
                    && offset + span.range.len() as u64 >= stop
                {
                    end = span.range.start + usize::try_from(stop - offset).expect("the offset is within the span");
                    stopped = true;
                }
                let len = (end - span.range.start) as u64;
                for flip in self.plan.flips.iter().filter(|flip| (offset..offset + len).contains(flip)) {
                    buffer
                        [span.range.start + usize::try_from(flip - offset).expect("the offset is within the span")] ^=
                        1 << (flip % 8);
                }
                body_bytes += len;
            }
            consumed = end;
        }
        if consumed > 0 {
            self.link.throttle(consumed).await;
            // The bytes are counted first, because a client may query the count as soon as it has received them.
            self.link.count_body(self.side, body_bytes);
            to.write_all(&buffer[..consumed]).await?;
            buffer.advance(consumed);
            self.forwarded_bytes += body_bytes;
        }
        Ok(match stopped || self.frame.is_done() {
            true => Some(self.end().await?),
            false => None,
        })
    }

    /// Applies the planned fault once the body has stopped, or has ended before the fault's offset.
    async fn end(&mut self) -> io::Result<Outcome> {
        let reached = |offset: Option<u64>| offset.is_some_and(|offset| offset <= self.forwarded_bytes);
        if reached(self.plan.truncate_at) {
            return Ok(Outcome::Truncated);
        }
        if reached(self.plan.hang_at) {
            drop(self.cleared.changed().await);
            return Ok(Outcome::Cut);
        }
        Ok(if self.plan.cut_at.is_some() { Outcome::Cut } else { Outcome::Complete })
    }
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}
