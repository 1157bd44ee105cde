package org.apache.hadoop.fs;

import java.io.IOException;

/** For Hadoop before 3.3.0. */
public class ClusterStorageCapacityExceededException extends IOException {
  private static final long serialVersionUID = 1L;

  public ClusterStorageCapacityExceededException(String message) {
    super(message);
  }
}
