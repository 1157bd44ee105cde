package com.qcloud.cos.goosefs.hadoop;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;

/** Encodes a native call, or the result of a callback. The crate's {@code bridge.rs} lists the operations. */
final class Request {
  private final Handle target;
  private final ByteArrayOutputStream encoded = new ByteArrayOutputStream();

  Request(Handle target, String operation) {
    this.target = target;
    add(operation);
  }

  Request add(long number) {
    encoded.write(ByteBuffer.allocate(Long.BYTES).putLong(number).array(), 0, Long.BYTES);
    return this;
  }

  Request add(boolean flag) {
    return add(flag ? 1 : 0);
  }

  /** Adds a string. Null is sent as the empty string. */
  Request add(String text) {
    return add(text == null ? new byte[0] : text.getBytes(StandardCharsets.UTF_8));
  }

  Request add(byte[] bytes) {
    return add(bytes, bytes.length);
  }

  Request add(byte[] bytes, int length) {
    add(length).encoded.write(bytes, 0, length);
    return this;
  }

  byte[] toBytes() {
    return encoded.toByteArray();
  }

  /** Makes the call with only the native client's own timeouts. */
  Response call() throws IOException {
    return call(0);
  }

  Response call(long timeoutMs) throws IOException {
    byte[] response = Native.call(target.id, timeoutMs, toBytes());
    target.keepAlive();
    return new Response(response);
  }
}
