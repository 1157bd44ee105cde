package com.qcloud.cos.goosefs.hadoop;

import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;

/** The content of one version of a file. Safe for concurrent use. */
interface Source extends Closeable {
  /** The kind of call that a read serves. */
  enum Access { STREAM, POSITIONED, VECTORED }

  long length();

  /** Fills the target, which must not reach past the end of the file. After a failure it may be partly filled. */
  void read(long position, ByteBuffer target, Access access) throws IOException;

  /** Switches to the store's current version after a mismatch, if the caller did not choose the version. */
  default boolean switchVersion() throws IOException {
    return false;
  }

  void unbuffer() throws IOException;
}
