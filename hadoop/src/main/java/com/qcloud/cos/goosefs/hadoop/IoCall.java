package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;

/** An operation that may fail with an I/O error. */
interface IoCall<T> {
  T call() throws IOException;

  /** Runs the call, and passes on its IOException from a method whose released signature does not declare it. */
  @SuppressWarnings("unchecked")
  static <T, E extends Exception> T undeclared(IoCall<T> call) throws E {
    try {
      return call.call();
    } catch (IOException e) {
      throw (E) e;
    }
  }
}
