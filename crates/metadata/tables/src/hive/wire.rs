//! Thrift calls without generated code. A response is a tree of values, whose fields are found by number.

use crate::{Error, METADATA_BYTES_MAX, Result};
use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::time::Duration;
use thrift::protocol::{
    TBinaryInputProtocol, TBinaryOutputProtocol, TFieldIdentifier, TInputProtocol, TListIdentifier, TMessageIdentifier,
    TMessageType, TOutputProtocol, TType,
};
use thrift::{ApplicationErrorKind, TConfiguration};
use types::ErrorKind;

pub(super) const KERBEROS_REFUSAL: &str = "a metastore that requires Kerberos (SASL) is not supported; name Iceberg \
    and Delta tables by their paths, and load Hive directories with `goosefs fs distributedLoad`";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const IO_TIMEOUT: Duration = Duration::from_secs(60);
/// Values that are nested deeper are skipped.
const DEPTH_MAX: usize = 8;
const STRING_BYTES_MAX: usize = 3 << 20;

// The first byte of a response.
const BINARY_PROTOCOL: u8 = 0x80;
const SASL_BAD: u8 = 3;
const SASL_ERROR: u8 = 4;

/// The fields of a struct, and the arguments of a call, are numbered from 1.
#[derive(Clone, Copy)]
pub(super) enum Argument<'a> {
    Short(i16),
    Text(&'a str),
    Texts(&'a [String]),
    Integers(&'a [i32]),
    Struct(&'a [Argument<'a>]),
}

/// The accessors return an empty result for a value that is absent or has another type.
#[derive(Clone, Debug)]
pub(super) enum Value {
    Text(String),
    List(Vec<Value>),
    Map(BTreeMap<String, Value>),
    Struct(BTreeMap<i16, Value>),
    Skipped,
}

pub(super) struct Connection(BufReader<TcpStream>);

impl Connection {
    pub(super) fn open(server: &str) -> Result<Connection> {
        connect(server).map(|stream| Connection(BufReader::new(stream))).map_err(Error::failed)
    }

    /// Fails with `Unimplemented` if the server lacks the method.
    pub(super) fn call(&mut self, method: &str, arguments: &[Argument<'_>]) -> Result<Value> {
        let request = encode(method, TMessageType::Call, arguments).map_err(describe)?;
        self.0.get_mut().write_all(&request).map_err(Error::failed)?;
        read_response(&mut self.0)
    }
}

impl Value {
    pub(super) fn field(&self, number: i16) -> &Value {
        let Value::Struct(fields) = self else { return &Value::Skipped };
        fields.get(&number).unwrap_or(&Value::Skipped)
    }

    pub(super) fn get(&self, key: &str) -> &str {
        let Value::Map(entries) = self else { return "" };
        entries.get(key).map_or("", Value::text)
    }

    pub(super) fn text(&self) -> &str {
        let Value::Text(text) = self else { return "" };
        text
    }

    pub(super) fn items(&self) -> &[Value] {
        let Value::List(items) = self else { return &[] };
        items
    }

    pub(super) fn texts(&self) -> Vec<String> {
        self.items().iter().map(|item| item.text().to_owned()).collect()
    }
}

fn connect(server: &str) -> io::Result<TcpStream> {
    let mut result = Err(io::Error::other("the host has no address"));
    for address in server.to_socket_addrs()? {
        result = result.or_else(|_| TcpStream::connect_timeout(&address, CONNECT_TIMEOUT));
    }
    let stream = result?;
    stream.set_read_timeout(Some(IO_TIMEOUT))?;
    stream.set_write_timeout(Some(IO_TIMEOUT))?;
    Ok(stream)
}

fn encode(method: &str, kind: TMessageType, arguments: &[Argument<'_>]) -> thrift::Result<Vec<u8>> {
    let mut output = TBinaryOutputProtocol::new(Vec::new(), true);
    output.write_message_begin(&TMessageIdentifier::new(method, kind, 0))?;
    write_struct(&mut output, arguments)?;
    Ok(output.transport)
}

fn write_struct(output: &mut dyn TOutputProtocol, fields: &[Argument<'_>]) -> thrift::Result<()> {
    for (number, field) in (1..).zip(fields) {
        let field_type = match field {
            Argument::Short(_) => TType::I16,
            Argument::Text(_) => TType::String,
            Argument::Texts(_) | Argument::Integers(_) => TType::List,
            Argument::Struct(_) => TType::Struct,
        };
        output.write_field_begin(&TFieldIdentifier { name: None, field_type, id: Some(number) })?;
        match *field {
            Argument::Short(value) => output.write_i16(value)?,
            Argument::Text(text) => output.write_string(text)?,
            Argument::Texts(items) => {
                output.write_list_begin(&TListIdentifier::new(TType::String, items.len() as i32))?;
                items.iter().try_for_each(|item| output.write_string(item))?;
            }
            Argument::Integers(items) => {
                output.write_list_begin(&TListIdentifier::new(TType::I32, items.len() as i32))?;
                items.iter().try_for_each(|item| output.write_i32(*item))?;
            }
            Argument::Struct(fields) => write_struct(output, fields)?,
        }
    }
    output.write_field_stop()
}

fn read_response(mut stream: impl BufRead) -> Result<Value> {
    match stream.fill_buf() {
        Ok([BINARY_PROTOCOL, ..]) => {}
        Ok([SASL_BAD | SASL_ERROR, ..]) => return Err(Error::failed(KERBEROS_REFUSAL)),
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            return Err(Error::failed(format!("the metastore did not respond within {IO_TIMEOUT:?}")));
        }
        // With SASL, Hive 4 closes the connection without a response.
        Ok([]) | Err(_) => {
            return Err(Error::failed(format!(
                "the metastore closed the connection, as it does if it requires Kerberos or the framed transport; \
                 {KERBEROS_REFUSAL}"
            )));
        }
        Ok(_) => return Err(Error::failed("the server uses another protocol; TLS and HTTP are not supported")),
    }
    let limits = TConfiguration::builder().max_string_size(Some(STRING_BYTES_MAX)).build().map_err(describe)?;
    let mut input = TBinaryInputProtocol::with_config(Read::take(stream, METADATA_BYTES_MAX), true, limits);
    if input.read_message_begin().map_err(describe)?.message_type == TMessageType::Exception {
        let error = thrift::Error::read_application_error_from_in_protocol(&mut input).map_err(describe)?;
        return Err(describe(error.into()));
    }
    // Field 0 is the result. The others are exceptions, whose first field is a message.
    match read_struct(&mut input, 0).map_err(describe)?.pop_first() {
        Some((0, result)) => Ok(result),
        Some((_, exception)) => Err(Error::failed(format!("the metastore reports: {}", exception.field(1).text()))),
        None => Err(Error::failed("the metastore's response is empty")),
    }
}

fn read_struct(input: &mut dyn TInputProtocol, depth: usize) -> thrift::Result<BTreeMap<i16, Value>> {
    let mut fields = BTreeMap::new();
    loop {
        let field = input.read_field_begin()?;
        if field.field_type == TType::Stop {
            return Ok(fields);
        }
        fields.insert(field.id.unwrap_or_default(), read_value(input, field.field_type, depth + 1)?);
    }
}

fn read_value(input: &mut dyn TInputProtocol, kind: TType, depth: usize) -> thrift::Result<Value> {
    match kind {
        TType::String => Ok(Value::Text(String::from_utf8_lossy(&input.read_bytes()?).into_owned())),
        TType::Struct if depth < DEPTH_MAX => read_struct(input, depth).map(Value::Struct),
        TType::List if depth < DEPTH_MAX => {
            let list = input.read_list_begin()?;
            let items = (0..list.size).map(|_| read_value(input, list.element_type, depth + 1));
            items.collect::<thrift::Result<_>>().map(Value::List)
        }
        TType::Map if depth < DEPTH_MAX => {
            let map = input.read_map_begin()?;
            let mut entries = BTreeMap::new();
            for _ in 0..map.size {
                let key = read_value(input, map.key_type.unwrap_or(TType::Void), depth + 1)?;
                let value = read_value(input, map.value_type.unwrap_or(TType::Void), depth + 1)?;
                entries.insert(key.text().to_owned(), value);
            }
            Ok(Value::Map(entries))
        }
        _ => input.skip(kind).map(|()| Value::Skipped),
    }
}

fn describe(error: thrift::Error) -> Error {
    let cause = match error {
        thrift::Error::Application(error) if error.kind == ApplicationErrorKind::UnknownMethod => {
            return Error::new(ErrorKind::Unimplemented, format!("the metastore reports: {}", error.message));
        }
        thrift::Error::Application(error) => error.message,
        thrift::Error::Protocol(error) => error.message,
        thrift::Error::Transport(error) => error.message,
        thrift::Error::User(error) => error.to_string(),
    };
    Error::failed(format!("a call to the metastore failed: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exception() -> Vec<u8> {
        let fields = [Argument::Text("no such table"), Argument::Integers(&[1, 2]), Argument::Short(3)];
        encode("get_table", TMessageType::Reply, &[Argument::Struct(&fields)]).unwrap()
    }

    #[test]
    fn refusals_name_their_cause() {
        let refusal = |bytes: &[u8]| read_response(bytes).unwrap_err();
        assert_eq!(refusal(&exception()).to_string(), "the metastore reports: no such table");
        assert_eq!(refusal(b"\x04\0\0\0\x13Invalid status -128").to_string(), KERBEROS_REFUSAL);
        assert!(refusal(b"").to_string().ends_with(KERBEROS_REFUSAL));
        let unknown_method = b"\x80\x01\0\x03\0\0\0\x01m\0\0\0\0\x08\0\x02\0\0\0\x01\0";
        assert_eq!(refusal(unknown_method).kind(), ErrorKind::Unimplemented);
    }

    #[test]
    fn fuzz_metastore_response() {
        testkit::fuzz::fuzz("metastore_response", &[exception()], |bytes| {
            assert!(!read_response(bytes).is_err_and(|error| error.kind().is_transient()));
        });
    }
}
