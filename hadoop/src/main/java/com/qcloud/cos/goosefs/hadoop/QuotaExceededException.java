package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.fs.ClusterStorageCapacityExceededException;

/** A user or a namespace has reached a limit. The quota exceptions of HDFS have the same superclass. */
public class QuotaExceededException extends ClusterStorageCapacityExceededException {
  private static final long serialVersionUID = 1L;

  public QuotaExceededException(String message) {
    super(message);
  }
}
