package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;

/** An operation that may fail with an I/O error. */
interface IoCall<T> {
  T call() throws IOException;
}
