package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;

/** The opened version of a file no longer exists. Opening the path again finds the current one. */
public class VersionMismatchException extends IOException {
  private static final long serialVersionUID = 1;

  public VersionMismatchException(String message) {
    super(message);
  }
}
