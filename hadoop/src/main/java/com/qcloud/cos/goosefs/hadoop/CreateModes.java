package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.fs.permission.FsCreateModes;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * Permissions that keep the mode from before the umask, which counts under a default ACL. Hadoop 2 has none, so there
 * the umask always applies, as it does on its HDFS.
 */
final class CreateModes {
  private CreateModes() {}

  static FsPermission applyUmask(FsPermission requested, FsPermission umask) {
    return HadoopRelease.IS_HADOOP_3 ? FsCreateModes.applyUMask(requested, umask) : requested.applyUMask(umask);
  }

  /** Returns the mode from before the umask, or null. */
  static FsPermission unmasked(FsPermission permission) {
    return HadoopRelease.IS_HADOOP_3 ? permission.getUnmasked() : null;
  }
}
