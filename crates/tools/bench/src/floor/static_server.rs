//! `bench static-server`: serves files to S3 clients with `sendfile`, on one thread per connection.

use super::listing::{self, Version};
use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use rustix::net::SendFlags;
use std::fs::File;
use std::io::{BufRead, BufReader, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::ops::Range;
use std::path::{Component, Path, PathBuf};

const HEADERS_MAX: usize = 64;
const HEAD_BYTES_MAX: usize = 64 << 10;

/// Serve the subdirectories of a directory as buckets, on loopback, and ignore all signatures
#[derive(Args, Debug)]
pub struct StaticServer {
    directory: PathBuf,
    #[arg(long)]
    port: u16,
}

impl StaticServer {
    pub fn run(self) -> Result<()> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, self.port)).context("listen")?;
        loop {
            let (socket, _) = listener.accept()?;
            let directory = self.directory.clone();
            std::thread::spawn(move || {
                if let Err(error) = serve(&socket, &directory) {
                    eprintln!("closing a connection: {error:#}");
                }
            });
        }
    }
}

fn serve(socket: &TcpStream, directory: &Path) -> Result<()> {
    socket.set_nodelay(true)?;
    let mut reader = BufReader::new(socket);
    let mut head = Vec::new();
    while reader.read_until(b'\n', &mut head)? > 0 {
        ensure!(head.len() <= HEAD_BYTES_MAX, "the request's head is longer than {HEAD_BYTES_MAX} bytes");
        if head.ends_with(b"\r\n\r\n") {
            Request::parse(&head)?.answer(socket, directory)?;
            head.clear();
        }
    }
    Ok(())
}

struct Request<'a> {
    wants_body: bool,
    /// The bucket and the key, as a relative path.
    path: PathBuf,
    query: &'a str,
    range: Option<&'a str>,
}

impl Request<'_> {
    fn parse(head: &[u8]) -> Result<Request<'_>> {
        let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
        let mut request = httparse::Request::new(&mut headers);
        request.parse(head)?;
        let wants_body = match request.method {
            Some("GET") => true,
            Some("HEAD") => false,
            other => bail!("the server is read-only, but the method is {other:?}"),
        };
        let target = request.path.context("the request has no target")?;
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let path = percent_encoding::percent_decode_str(path.trim_start_matches('/')).decode_utf8()?;
        let path = PathBuf::from(&*path);
        ensure!(path.components().all(|part| matches!(part, Component::Normal(_))), "{target} leaves the directory");
        let range = request.headers.iter().find(|header| header.name.eq_ignore_ascii_case("range"));
        let range = range.map(|header| str::from_utf8(header.value)).transpose()?;
        Ok(Request { wants_body, path, query, range })
    }

    fn answer(&self, socket: &TcpStream, directory: &Path) -> Result<()> {
        let path = directory.join(&self.path);
        if self.path.components().count() == 1 && path.is_dir() {
            return self.send_xml(socket, "200 OK", &listing::page(&path, self.query)?);
        }
        if let Ok(file) = File::open(path) {
            let metadata = file.metadata()?;
            if metadata.is_file() {
                return self.send_file(socket, &file, &Version::of(&metadata)?);
            }
        }
        self.send_xml(socket, "404 Not Found", "<Error><Code>NoSuchKey</Code></Error>")
    }

    fn send_xml(&self, mut socket: &TcpStream, status: &str, xml: &str) -> Result<()> {
        let length = xml.len();
        let body = if self.wants_body { xml } else { "" };
        let response =
            format!("HTTP/1.1 {status}\r\nContent-Type: application/xml\r\nContent-Length: {length}\r\n\r\n{body}");
        Ok(socket.write_all(response.as_bytes())?)
    }

    fn send_file(&self, socket: &TcpStream, file: &File, version: &Version) -> Result<()> {
        let length = version.length;
        let (mut range, status) = match self.range.and_then(|header| parse_range(header, length)) {
            None => (0..length, "200 OK".to_owned()),
            Some(range) if range.is_empty() => {
                return self.send_xml(socket, "416 Range Not Satisfiable", "<Error><Code>InvalidRange</Code></Error>");
            }
            Some(range) => {
                let status =
                    format!("206 Partial Content\r\nContent-Range: bytes {}-{}/{length}", range.start, range.end - 1);
                (range, status)
            }
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Length: {}\r\nETag: {}\r\nLast-Modified: {}\r\nAccept-Ranges: bytes\r\n\r\n",
            range.end - range.start,
            version.etag(),
            version.modified.strftime("%a, %d %b %Y %H:%M:%S GMT"),
        );
        let has_body = self.wants_body && !range.is_empty();
        // The head then travels in the same packet as the first bytes.
        let flags = if has_body { SendFlags::MORE } else { SendFlags::empty() };
        ensure!(rustix::net::send(socket, head.as_bytes(), flags)? == head.len(), "the head was sent only in part");
        while has_body && !range.is_empty() {
            let count = usize::try_from(range.end - range.start)?;
            ensure!(rustix::fs::sendfile(socket, file, Some(&mut range.start), count)? > 0, "the file has shrunk");
        }
        Ok(())
    }
}

/// Returns the bytes that a `Range` header selects, or `None` if the header is to be ignored.
fn parse_range(header: &str, length: u64) -> Option<Range<u64>> {
    match header.strip_prefix("bytes=")?.split_once('-')? {
        ("", suffix) => Some(length.saturating_sub(suffix.parse().ok()?)..length),
        (first, "") => Some(first.parse().ok()?..length),
        (first, last) => Some(first.parse().ok()?..last.parse::<u64>().ok()?.saturating_add(1).min(length)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fuzz_static_server_request() {
        let samples = ["bytes=2-5", "bytes=-3", "bytes=7-"]
            .map(|range| format!("GET /bucket/a%20b?x=1 HTTP/1.1\r\nRange: {range}\r\n\r\n").into_bytes());
        testkit::fuzz::fuzz("static_server_request", &samples, |head| {
            let Ok(request) = Request::parse(head) else { return };
            assert!(request.path.is_relative() && request.path.iter().all(|name| name != ".."));
            assert!(request.range.and_then(|header| parse_range(header, 10)).is_none_or(|range| range.end <= 10));
        });
    }
}
