package org.apache.hadoop.fs;

import java.io.IOException;
import java.nio.ByteBuffer;

/** For Hadoop 3.2. */
public interface ByteBufferPositionedReadable {
  int read(long position, ByteBuffer target) throws IOException;
}
