//! Reads a `multipart/form-data` body as a stream. Only the fields before the file are kept in memory, so a form can
//! be authenticated before its file is read.

pub(crate) mod policy;

use crate::call::header;
use crate::content::Content;
use bytes::{Buf, Bytes, BytesMut};
use futures::{StreamExt, TryStreamExt, stream};
use http::Method;
use http::request::Parts;
use memchr::memmem;
use s3s::{S3Error, S3Result, s3_error};
use std::collections::BTreeMap;

/// Maximum size of the names, values and part headers that precede the file's content.
const FIELD_BYTES_MAX: usize = 32 << 10;
/// RFC 2046 allows 70 characters, which some clients exceed.
const BOUNDARY_BYTES_MAX: usize = 256;
const FILE_NAME_VARIABLE: &str = "${filename}";
const HEADERS_END: &[u8] = b"\r\n\r\n";

/// The values of a form's fields, by lower-case name.
pub(crate) type Fields = BTreeMap<String, String>;

pub(crate) struct Form {
    /// The fields before the file, with `${filename}` expanded. As in S3, later ones are ignored.
    pub fields: Fields,
    /// Fails unless a boundary ends the content.
    pub file: Content,
}

pub(crate) fn is_form(head: &Parts) -> bool {
    let content_type = header(&head.headers, "content-type").unwrap_or_default();
    head.method == Method::POST && content_type.to_ascii_lowercase().starts_with("multipart/form-data")
}

impl Form {
    /// Reads `body` up to the start of the file's content.
    pub async fn read(content_type: &str, body: Content) -> S3Result<Form> {
        let mut reader = Reader::new(content_type, body)?;
        let mut fields = Fields::new();
        let _preamble = reader.text().await?;
        while let Some(disposition) = reader.next_disposition().await? {
            let name = parameter(&disposition, "name").ok_or_else(|| malformed("a field has no name"))?;
            let name = name.to_ascii_lowercase();
            if name == "file" {
                let path = parameter(&disposition, "filename").unwrap_or_default();
                let file_name = path.rsplit(['/', '\\']).next().unwrap_or_default();
                expand(&mut fields, file_name, reader.field_bytes)?;
                return Ok(Form { fields, file: reader.into_content() });
            }
            let value = reader.text().await?;
            if fields.insert(name.clone(), value).is_some() {
                return Err(s3_error!(InvalidArgument, "the form field {name:?} is repeated"));
            }
        }
        Err(s3_error!(InvalidArgument, "the form needs a field named file"))
    }
}

/// Inserts the file's name into the fields. Each copy counts against their limit, of which `field_bytes` are used.
fn expand(fields: &mut Fields, file_name: &str, field_bytes: usize) -> S3Result<()> {
    let count: usize = fields.values().map(|value| value.matches(FILE_NAME_VARIABLE).count()).sum();
    check_field_bytes(field_bytes + count * file_name.len())?;
    for value in fields.values_mut() {
        *value = value.replace(FILE_NAME_VARIABLE, file_name);
    }
    Ok(())
}

struct Reader {
    body: Content,
    buffer: BytesMut,
    /// The boundary with the line break and hyphens before it.
    delimiter: Vec<u8>,
    field_bytes: usize,
}

impl Reader {
    fn new(content_type: &str, body: Content) -> S3Result<Reader> {
        let boundary = parameter(content_type, "boundary").filter(|it| (1..=BOUNDARY_BYTES_MAX).contains(&it.len()));
        let boundary = boundary.ok_or_else(|| malformed("its Content-Type has no valid boundary"))?;
        // The first boundary has no line break before it.
        let buffer = BytesMut::from("\r\n");
        Ok(Reader { body, buffer, delimiter: format!("\r\n--{boundary}").into_bytes(), field_bytes: 0 })
    }

    /// Reads the headers after a delimiter, and returns the Content-Disposition. Returns `None` after the last part.
    async fn next_disposition(&mut self) -> S3Result<Option<String>> {
        if self.buffer.starts_with(b"--") {
            return Ok(None);
        }
        let length = loop {
            if let Some(end) = memmem::find(&self.buffer, HEADERS_END) {
                break end + HEADERS_END.len();
            }
            check_field_bytes(self.field_bytes + self.buffer.len())?;
            self.fill().await?;
        };
        self.field_bytes += length;
        check_field_bytes(self.field_bytes)?;
        let headers = utf8(self.buffer.split_to(length).to_vec())?;
        let mut pairs = headers.lines().filter_map(|line| line.split_once(':'));
        let disposition = pairs.find(|(name, _)| name.eq_ignore_ascii_case("content-disposition"));
        Ok(Some(disposition.map_or("", |(_, value)| value).to_owned()))
    }

    async fn text(&mut self) -> S3Result<String> {
        let mut value = Vec::new();
        while let Some(chunk) = self.next_chunk().await? {
            self.field_bytes += chunk.len();
            check_field_bytes(self.field_bytes)?;
            value.extend_from_slice(&chunk);
        }
        utf8(value)
    }

    fn into_content(self) -> Content {
        let chunks = stream::try_unfold(self, |mut reader| async move {
            Ok::<_, S3Error>(reader.next_chunk().await?.map(|chunk| (chunk, reader)))
        });
        chunks.boxed()
    }

    /// Returns more of the current part. At its end, consumes the delimiter and returns `None`.
    async fn next_chunk(&mut self) -> S3Result<Option<Bytes>> {
        let delimiter_bytes = self.delimiter.len();
        // The two bytes after a delimiter tell whether another part follows.
        while self.buffer.len() < delimiter_bytes + 2 {
            self.fill().await?;
        }
        // The end of the buffer may be the start of a delimiter.
        let length = memmem::find(&self.buffer, &self.delimiter).unwrap_or(self.buffer.len() - delimiter_bytes);
        if length > 0 {
            return Ok(Some(self.buffer.split_to(length).freeze()));
        }
        self.buffer.advance(delimiter_bytes);
        if self.buffer.starts_with(b"--") || self.buffer.starts_with(b"\r\n") {
            Ok(None)
        } else {
            Err(malformed("the boundary occurs inside a field"))
        }
    }

    async fn fill(&mut self) -> S3Result<()> {
        let data = self.body.try_next().await?.ok_or_else(|| malformed("it ends without a boundary"))?;
        self.buffer.extend_from_slice(&data);
        Ok(())
    }
}

/// Returns a parameter of a header such as `form-data; name="a;b"`, without its quotes.
fn parameter<'a>(value: &'a str, wanted: &str) -> Option<&'a str> {
    let mut is_quoted = false;
    let items = value.split(move |character: char| {
        is_quoted ^= character == '"';
        character == ';' && !is_quoted
    });
    let mut pairs = items.filter_map(|item| item.split_once('='));
    pairs.find(|(name, _)| name.trim().eq_ignore_ascii_case(wanted)).map(|(_, value)| value.trim().trim_matches('"'))
}

fn check_field_bytes(bytes: usize) -> S3Result<()> {
    if bytes > FIELD_BYTES_MAX {
        return Err(s3_error!(
            MaxPostPreDataLengthExceededError,
            "the fields before the file exceed {FIELD_BYTES_MAX} bytes"
        ));
    }
    Ok(())
}

fn utf8(bytes: Vec<u8>) -> S3Result<String> {
    String::from_utf8(bytes).map_err(|_| malformed("a field is not UTF-8"))
}

fn malformed(cause: &str) -> S3Error {
    s3_error!(MalformedPOSTRequest, "the body is not valid multipart/form-data: {cause}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt;

    const BODY: &[u8] = b"--edge\r\nContent-Disposition: form-data; name=Key\r\n\r\nk/${filename}\r\n--edge\r\n\
        content-disposition: form-data; filename=\"C:\\d\\a; name=b\"; name=\"file\"\r\n\r\n\r\n--edg\r\n\r\n--edge--";

    /// Describes the form, or returns `None` if it is refused.
    fn read(body: &[u8], frame_bytes: usize) -> Option<String> {
        let frames: Vec<S3Result<Bytes>> = body.chunks(frame_bytes).map(Bytes::copy_from_slice).map(Ok).collect();
        let form = Form::read("multipart/form-data; boundary=\"edge\"", stream::iter(frames).boxed());
        let Form { fields, file } = form.now_or_never()?.ok()?;
        let content = file.try_collect::<Vec<Bytes>>().now_or_never()?.ok()?.concat();
        Some(format!("{fields:?} {}", content.escape_ascii()))
    }

    #[test]
    fn frames_may_end_anywhere() {
        for frame_bytes in 1..=BODY.len() {
            assert_eq!(read(BODY, frame_bytes).as_deref(), Some(r#"{"key": "k/a; name=b"} \r\n--edg\r\n"#));
        }
    }

    #[test]
    fn a_truncated_form_is_refused() {
        for length in 0..BODY.len() {
            assert_eq!(read(&BODY[..length], 7), None, "{length}");
        }
    }

    #[test]
    fn fuzz_s3_form() {
        testkit::fuzz::fuzz("s3_form", &[BODY.to_vec()], |bytes| assert_eq!(read(bytes, 37), read(bytes, 4096)));
    }

    #[test]
    fn fuzz_s3_form_file() {
        let head: &[u8] = b"--edge\r\nContent-Disposition: form-data; name=file\r\n\r\n";
        let tail: &[u8] = b"\r\n--edge--";
        testkit::fuzz::fuzz("s3_form_file", &[b"--edge\r\n\r\n--edg\n--edge--\r\n-".to_vec()], |file| {
            if memmem::find(file, b"\r\n--edge").is_none() {
                let expected = format!("{{}} {}", file.escape_ascii());
                assert_eq!(read(&[head, file, tail].concat(), 13), Some(expected));
            }
        });
    }
}
