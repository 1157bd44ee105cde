package com.qcloud.cos.goosefs.hadoop;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FileRange;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.Path;

/** A seekable stream over a {@link Source}. Positioned reads and close do not wait for other calls. */
final class GooseInputStream extends BaseInputStream {
  /** Smaller reads are buffered, to save native calls. */
  private static final int BUFFER_BYTES = 64 << 10;

  private final Path path;
  private final Source source;
  private final boolean seeksPastEnd;
  private final Statistics statistics;
  private final AtomicBoolean closed = new AtomicBoolean();
  private volatile long length;
  /** Whether the caller has done nothing yet that could depend on the file's length or content. */
  private volatile boolean isUntouched = true;
  private long position;
  private byte[] buffer;
  private long bufferStart;
  private long bufferEnd;

  private GooseInputStream(Path path, Source source, boolean seeksPastEnd, Statistics statistics) {
    this.path = path;
    this.source = source;
    this.length = source.length();
    this.seeksPastEnd = seeksPastEnd;
    this.statistics = statistics;
  }

  /** A constructor call would make the JVM load this class with its caller, before the stand-ins exist. */
  static FSDataInputStream open(Path path, Source source, boolean seeksPastEnd, Statistics statistics) {
    return new FSDataInputStream(new GooseInputStream(path, source, seeksPastEnd, statistics));
  }

  @Override
  public synchronized int read() throws IOException {
    checkOpen();
    if (isUntouched) {
      byte[] first = new byte[1];
      return read(ByteBuffer.wrap(first)) < 0 ? -1 : first[0] & 0xff;
    }
    if (position >= length) {
      return -1;
    }
    fillBuffer();
    return buffer[(int) (position++ - bufferStart)] & 0xff;
  }

  @Override
  public int read(byte[] array, int offset, int count) throws IOException {
    return read(ByteBuffer.wrap(array, offset, count));
  }

  @Override
  public synchronized int read(ByteBuffer target) throws IOException {
    boolean isFirst = isUntouched;
    try {
      return readNext(target);
    } catch (VersionMismatchException e) {
      // Other readers must fail: they may have taken their offsets from the old version's status.
      if (!isFirst || !source.switchVersion()) {
        throw e;
      }
      length = source.length();
      buffer = null;
      return readNext(target);
    }
  }

  private int readNext(ByteBuffer target) throws IOException {
    ByteBuffer rest = window(position, target);
    long start = position;
    try {
      while (rest.hasRemaining()) {
        if (isBuffered() || rest.remaining() < BUFFER_BYTES) {
          fillBuffer();
          rest.put(buffer, (int) (position - bufferStart), (int) Math.min(rest.remaining(), bufferEnd - position));
        } else {
          source.read(position, rest, Source.Access.STREAM);
        }
        position = start + rest.position();
      }
    } catch (IOException e) {
      position = start;
      throw e;
    }
    return advance(target, rest.position());
  }

  @Override
  public int read(long from, byte[] array, int offset, int count) throws IOException {
    validatePositionedReadArgs(from, array, offset, count);
    return read(from, ByteBuffer.wrap(array, offset, count));
  }

  @Override
  public int read(long from, ByteBuffer target) throws IOException {
    ByteBuffer window = window(from, target);
    if (window.hasRemaining()) {
      source.read(from, window, Source.Access.POSITIONED);
    }
    return advance(target, window.position());
  }

  @Override
  public void readVectored(List<? extends FileRange> ranges, IntFunction<ByteBuffer> allocate) throws IOException {
    checkOpen();
    isUntouched = false;
    VectoredReads.start(source, ranges, allocate);
    statistics.incrementBytesRead(VectoredReads.bytes(ranges));
  }

  @Override
  public synchronized void seek(long target) throws IOException {
    checkPosition(target);
    if (target > length && !seeksPastEnd) {
      throw new EOFException(path + ": " + FSExceptionMessages.CANNOT_SEEK_PAST_EOF);
    }
    position = target;
  }

  @Override
  public synchronized long skip(long count) throws IOException {
    long skipped = Math.max(0, Math.min(count, length - position));
    seek(position + skipped);
    return skipped;
  }

  @Override
  public synchronized long getPos() {
    return position;
  }

  @Override
  public synchronized int available() throws IOException {
    checkOpen();
    return (int) Math.max(0, Math.min(length - position, Integer.MAX_VALUE));
  }

  @Override
  public synchronized void unbuffer() {
    buffer = null;
    bufferEnd = 0;
    try {
      source.unbuffer();
    } catch (IOException e) {
      Log.LOG.debug("Cannot unbuffer {}", path, e);
    }
  }

  @Override
  public void close() throws IOException {
    if (!closed.getAndSet(true)) {
      source.close();
    }
  }

  private boolean isBuffered() {
    return position >= bufferStart && position < bufferEnd;
  }

  private void fillBuffer() throws IOException {
    if (isBuffered()) {
      return;
    }
    if (buffer == null) {
      buffer = new byte[(int) Math.min(BUFFER_BYTES, length)];
    }
    int count = (int) Math.min(buffer.length, length - position);
    bufferEnd = 0;
    source.read(position, ByteBuffer.wrap(buffer, 0, count), Source.Access.STREAM);
    bufferStart = position;
    bufferEnd = position + count;
  }

  /** Returns a view of the part of the target that a read at this offset fills. */
  private ByteBuffer window(long from, ByteBuffer target) throws IOException {
    checkPosition(from);
    ByteBuffer window = target.slice();
    window.limit((int) Math.max(0, Math.min(window.remaining(), length - from)));
    return window;
  }

  private static int advance(ByteBuffer target, int count) {
    target.position(target.position() + count);
    return count == 0 && target.hasRemaining() ? -1 : count;
  }

  private void checkPosition(long offset) throws IOException {
    checkOpen();
    isUntouched = false;
    if (offset < 0) {
      throw new EOFException(path + ": " + FSExceptionMessages.NEGATIVE_SEEK);
    }
  }

  private void checkOpen() throws IOException {
    if (closed.get()) {
      throw new IOException(path + ": " + FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }
}
