package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.StreamCapabilities;
import org.apache.hadoop.fs.Syncable;

/**
 * Writes a file, which becomes visible at close, or some time after a flush. After a failure, close throws and the file
 * keeps the content that was last published.
 */
final class GooseOutputStream extends OutputStream implements Syncable, StreamCapabilities {
  private static final String DEFERRED_FLUSH = "fs.gfs.capability.flush.deferred";
  private static final int BUFFER_BYTES = 256 << 10;

  private final OpenFile file;
  private final ByteBuffer buffer = ByteBuffer.allocate(BUFFER_BYTES);
  private boolean closed;

  GooseOutputStream(OpenFile file) {
    this.file = file;
  }

  @Override
  public synchronized void write(int value) throws IOException {
    reserve();
    buffer.put((byte) value);
  }

  @Override
  public synchronized void write(byte[] array, int offset, int length) throws IOException {
    ByteBuffer rest = ByteBuffer.wrap(array, offset, length);
    while (rest.hasRemaining()) {
      int count = Math.min(rest.remaining(), reserve());
      buffer.put(array, rest.position(), count);
      rest.position(rest.position() + count);
    }
  }

  /** Has the data published within the commit interval, unless it replaces other content. */
  @Override
  public synchronized void hflush() throws IOException {
    drain();
    if (!file.flush(false)) {
      Log.warnOnce("hflush", "hflush does not publish " + file.path + "; it is visible and durable after close.");
    }
  }

  /** Has the data published within the commit interval. */
  @Override
  public synchronized void hsync() throws IOException {
    Log.warnOnce("On GooseFS, hsync returns before the data is durable; do not keep write-ahead logs here.");
    drain();
    file.flush(true);
  }

  /** Denies {@code hflush} and {@code hsync}, which would promise an effect by the time that those calls return. */
  @Override
  public boolean hasCapability(String capability) {
    return DEFERRED_FLUSH.equalsIgnoreCase(capability) && file.operations.publishesFlushes();
  }

  @Override
  public synchronized void close() throws IOException {
    if (closed) {
      return;
    }
    try {
      drain();
      file.close();
    } finally {
      closed = true;
    }
  }

  /** Returns the free space in the buffer, at least one byte. */
  private int reserve() throws IOException {
    checkWritable();
    if (!buffer.hasRemaining()) {
      drain();
    }
    return buffer.remaining();
  }

  private void drain() throws IOException {
    checkWritable();
    if (buffer.position() > 0) {
      file.write(buffer.array(), buffer.position());
      buffer.clear();
    }
  }

  private void checkWritable() throws IOException {
    IOException failure = file.failure();
    if (failure != null) {
      throw new IOException("the file was discarded after an earlier error: " + failure.getMessage(), failure);
    }
    if (closed) {
      throw new IOException(FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }
}
