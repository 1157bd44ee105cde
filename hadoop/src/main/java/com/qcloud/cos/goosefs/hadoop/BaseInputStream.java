package com.qcloud.cos.goosefs.hadoop;

import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import org.apache.hadoop.fs.ByteBufferPositionedReadable;
import org.apache.hadoop.fs.ByteBufferReadable;
import org.apache.hadoop.fs.CanSetReadahead;
import org.apache.hadoop.fs.CanUnbuffer;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FSInputStream;
import org.apache.hadoop.fs.StreamCapabilities;

/** The capabilities of every input stream, so that they do not depend on the cluster's health. */
abstract class BaseInputStream extends FSInputStream
    implements ByteBufferReadable, ByteBufferPositionedReadable, CanUnbuffer, CanSetReadahead, StreamCapabilities {
  private static final int TRANSFER_BYTES_MAX = 1 << 20;
  private static final List<String> CAPABILITIES = Arrays.asList(READBYTEBUFFER, UNBUFFER, VECTOREDIO);

  /** A read into an array. */
  interface ArrayRead {
    int read(byte[] array, int offset, int length) throws IOException;
  }

  /** Reads once into a buffer of any kind. Returns the number of bytes, or -1 at the end. */
  static int transfer(ArrayRead source, ByteBuffer target) throws IOException {
    if (target.hasArray()) {
      int count = source.read(target.array(), target.arrayOffset() + target.position(), target.remaining());
      target.position(target.position() + Math.max(count, 0));
      return count;
    }
    byte[] array = new byte[Math.min(target.remaining(), TRANSFER_BYTES_MAX)];
    int count = source.read(array, 0, array.length);
    target.put(array, 0, Math.max(count, 0));
    return count;
  }

  @Override
  public void readFully(long position, ByteBuffer target) throws IOException {
    long end = position + target.remaining();
    while (target.hasRemaining()) {
      if (read(end - target.remaining(), target) < 0) {
        throw new EOFException(FSExceptionMessages.EOF_IN_READ_FULLY);
      }
    }
  }

  @Override
  public boolean seekToNewSource(long position) {
    return false;
  }

  /** Accepts the hint, because S3A's streams do. Read-ahead adapts to the access pattern instead. */
  @Override
  public void setReadahead(Long bytes) throws IOException {}

  @Override
  public boolean hasCapability(String capability) {
    return CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT))
        || HadoopRelease.HAS_POSITIONED_BUFFER_READS && PREADBYTEBUFFER.equalsIgnoreCase(capability);
  }
}
