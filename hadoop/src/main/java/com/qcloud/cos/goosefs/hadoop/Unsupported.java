package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.Arrays;

/** Refuses the operations that GooseFS lacks. */
final class Unsupported {
  private static final String SHELL_COMMAND = "org.apache.hadoop.fs.shell.Command";

  private Unsupported() {}

  /**
   * Returns the exception by which programs recognise a missing operation.
   *
   * @throws IOException within {@code hadoop fs}, which would report that exception as a crash with a stack trace
   */
  static UnsupportedOperationException refuse(String message) throws IOException {
    UnsupportedOperationException refusal = new UnsupportedOperationException(message);
    if (Arrays.stream(refusal.getStackTrace()).anyMatch(frame -> SHELL_COMMAND.equals(frame.getClassName()))) {
      throw new IOException(message, refusal);
    }
    return refusal;
  }
}
