package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FileRange;

/** Counts the bytes of a connector's stream that was opened because the cache could not serve the file. */
final class FallbackInputStream extends BaseInputStream {
  private final FSDataInputStream in;
  private final Session session;

  private FallbackInputStream(FSDataInputStream in, Session session) {
    this.in = in;
    this.session = session;
  }

  /** A factory for the same reason as {@link GooseInputStream#open}. */
  static FSDataInputStream wrap(FSDataInputStream in, Session session) {
    return new FSDataInputStream(new FallbackInputStream(in, session));
  }

  @Override
  public int read() throws IOException {
    int value = in.read();
    count(value < 0 ? 0 : 1);
    return value;
  }

  @Override
  public int read(byte[] array, int offset, int length) throws IOException {
    return count(in.read(array, offset, length));
  }

  @Override
  public int read(long position, byte[] array, int offset, int length) throws IOException {
    return count(in.read(position, array, offset, length));
  }

  @Override
  public int read(ByteBuffer target) throws IOException {
    return transfer(this::read, target);
  }

  @Override
  public int read(long position, ByteBuffer target) throws IOException {
    return transfer((array, offset, length) -> read(position, array, offset, length), target);
  }

  @Override
  public void readFully(long position, byte[] array, int offset, int length) throws IOException {
    in.readFully(position, array, offset, length);
    count(length);
  }

  @Override
  public void readVectored(List<? extends FileRange> ranges, IntFunction<ByteBuffer> allocate) throws IOException {
    in.readVectored(ranges, allocate);
    session.count(Counter.FALLBACK, VectoredReads.bytes(ranges));
  }

  @Override
  public void seek(long position) throws IOException {
    in.seek(position);
  }

  @Override
  public long skip(long count) throws IOException {
    return in.skip(count);
  }

  @Override
  public long getPos() throws IOException {
    return in.getPos();
  }

  @Override
  public int available() throws IOException {
    return in.available();
  }

  @Override
  public void setReadahead(Long bytes) throws IOException {
    if (in.hasCapability(READAHEAD)) {
      in.setReadahead(bytes);
    }
  }

  @Override
  public void unbuffer() {
    in.unbuffer();
  }

  @Override
  public void close() throws IOException {
    in.close();
  }

  private int count(int bytes) {
    session.count(Counter.FALLBACK, Math.max(bytes, 0));
    return bytes;
  }
}
