package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.ReadOnlyBufferException;
import org.apache.hadoop.fs.FileSystem.Statistics;

/** Reads a file from the GooseFS workers. */
final class CacheSource implements Source {
  /** Bounds the native memory of one call. */
  private static final int CALL_BYTES_MAX = 8 << 20;

  final Version version;
  private final Session session;
  private final Handle reader;
  private final long timeoutMs;
  private final Statistics statistics;

  CacheSource(Session session, Handle reader, Version version, long timeoutMs, Statistics statistics) {
    this.session = session;
    this.reader = reader;
    this.version = version;
    this.timeoutMs = timeoutMs;
    this.statistics = statistics;
  }

  @Override
  public long length() {
    return version.length;
  }

  @Override
  public void read(long position, ByteBuffer target, Access access) throws IOException {
    if (target.isReadOnly()) {
      throw new ReadOnlyBufferException();
    }
    byte[] array = target.hasArray() ? target.array() : null;
    long end = position + target.remaining();
    while (target.hasRemaining()) {
      int count = Math.min(target.remaining(), CALL_BYTES_MAX);
      int offset = target.position() + (array == null ? 0 : target.arrayOffset());
      long cached = Native.read(
          reader.id, timeoutMs, end - target.remaining(), end, access == Access.STREAM, array, target, offset, count);
      reader.keepAlive();
      target.position(target.position() + count);
      session.count(Counter.CACHED, cached);
      session.count(Counter.FETCHED, count - cached);
      // Statistics are per thread, so vectored reads are counted by the thread that requests them.
      if (access != Access.VECTORED) {
        statistics.incrementBytesRead(count);
      }
    }
  }

  @Override
  public void unbuffer() throws IOException {
    reader.request("unbuffer").call();
  }

  @Override
  public void close() {
    reader.close();
  }
}
