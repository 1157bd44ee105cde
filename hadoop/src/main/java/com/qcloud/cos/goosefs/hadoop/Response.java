package com.qcloud.cos.goosefs.hadoop;

import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;

/** Decodes the result of a native call. */
final class Response {
  private final ByteBuffer encoded;

  Response(byte[] encoded) {
    this.encoded = ByteBuffer.wrap(encoded);
  }

  boolean hasMore() {
    return encoded.hasRemaining();
  }

  long number() {
    return encoded.getLong();
  }

  int count() {
    return Math.toIntExact(number());
  }

  boolean flag() {
    return number() != 0;
  }

  byte[] bytes() {
    byte[] bytes = new byte[count()];
    encoded.get(bytes);
    return bytes;
  }

  String text() {
    return new String(bytes(), StandardCharsets.UTF_8);
  }

  List<String> texts() {
    List<String> texts = new ArrayList<>();
    for (int left = count(); left > 0; left--) {
      texts.add(text());
    }
    return texts;
  }
}
