//! Arguments and results of calls: big-endian 64-bit numbers and length-prefixed byte strings.
//!
//! `Request.java` and `Response.java` are the other side. Both sides ship in one JAR, so a malformed request is a bug
//! and panics.

use crate::error::{Exception, Result};
use bytes::{Buf, Bytes};
use types::GfsPath;

pub struct Request(pub Bytes);

impl Request {
    pub fn signed(&mut self) -> i64 {
        self.0.get_i64()
    }

    /// Reads a number. Returns `None` if it is out of range: Java sends -1 for an absent value.
    pub fn optional<T: TryFrom<i64>>(&mut self) -> Option<T> {
        T::try_from(self.signed()).ok()
    }

    pub fn number<T: TryFrom<i64>>(&mut self) -> T {
        self.optional().expect("Java checks the range")
    }

    pub fn flag(&mut self) -> bool {
        self.signed() != 0
    }

    pub fn bytes(&mut self) -> Bytes {
        let length = self.number();
        self.0.split_to(length)
    }

    pub fn text(&mut self) -> String {
        String::from_utf8_lossy(&self.bytes()).into_owned()
    }

    pub fn optional_text(&mut self) -> Option<String> {
        Some(self.text()).filter(|text| !text.is_empty())
    }

    pub fn path(&mut self) -> Result<GfsPath> {
        GfsPath::parse(&self.text()).map_err(Exception::io)
    }

    /// Reads items up to the end of the request.
    pub fn rest<T>(&mut self, item: impl Fn(&mut Request) -> T) -> Vec<T> {
        std::iter::from_fn(|| self.0.has_remaining().then(|| item(self))).collect()
    }
}

#[derive(Default)]
pub struct Response(pub Vec<u8>);

impl Response {
    /// Appends a number or a flag, saturating at Java's `Long.MAX_VALUE`.
    pub fn number(&mut self, number: impl TryInto<i64>) -> &mut Response {
        self.0.extend(number.try_into().unwrap_or(i64::MAX).to_be_bytes());
        self
    }

    pub fn bytes(&mut self, bytes: impl AsRef<[u8]>) -> &mut Response {
        self.number(bytes.as_ref().len()).0.extend(bytes.as_ref());
        self
    }

    pub fn texts(&mut self, texts: &[String]) -> &mut Response {
        texts.iter().fold(self.number(texts.len()), Response::bytes)
    }
}
