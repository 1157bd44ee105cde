"""The handshake of an official client on a new connection. Starting a real client costs several times as much CPU."""

import socket
import uuid

from fleet.crowd import GREETING

# HTTP/2 frame types and flags, from RFC 9113.
DATA, HEADERS = 0, 1
END_STREAM, END_HEADERS = 1, 4
FRAME_HEADER_BYTES = 9
STREAM = 1

REQUEST_HEADERS = {
    b":method": b"POST",
    b":scheme": b"http",
    b":path": b"/com.qcloud.cos.goosefs.grpc.sasl.SaslAuthenticationService/authenticate",
    b"content-type": b"application/grpc",
}


def shake_hands(port: int) -> None:
    """Registers a new channel with the server on a loopback port, and disconnects."""
    # HPACK literals without indexing.
    headers = b"".join(b"\0" + with_length(name) + with_length(value) for name, value in REQUEST_HEADERS.items())
    # A `SaslMessage` with PLAIN credentials, the channel id and the scheme SIMPLE.
    message = b"\x12" + with_length(b"\0soak\0none") + b"\x1a" + with_length(str(uuid.uuid4()).encode()) + b"\x20\x01"
    body = b"\0" + len(message).to_bytes(4) + message
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as responses:
        connection.sendall(GREETING + frame(HEADERS, END_HEADERS, headers) + frame(DATA, 0, body))
        while header := responses.read(FRAME_HEADER_BYTES):
            payload = responses.read(int.from_bytes(header[:3]))
            # Only a success has a message. A refusal ends the stream with its headers.
            if header[3] == DATA:
                return
            assert not (header[3] == HEADERS and header[4] & END_STREAM), f"the handshake was refused: {payload!r}"
    raise AssertionError("the server closed the connection during the handshake")


def frame(kind: int, flags: int, payload: bytes) -> bytes:
    return len(payload).to_bytes(3) + bytes([kind, flags]) + STREAM.to_bytes(4) + payload


def with_length(value: bytes) -> bytes:
    """HPACK and protobuf both encode a length below 127 as one byte."""
    return bytes([len(value)]) + value
