package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;

/** The cluster is unreachable, overloaded or too slow. A change may or may not have taken effect. */
public class UnavailableException extends IOException {
  private static final long serialVersionUID = 1;

  public UnavailableException(String message) {
    super(message);
  }
}
