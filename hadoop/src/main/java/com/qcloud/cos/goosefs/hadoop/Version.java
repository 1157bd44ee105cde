package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.fs.FileStatus;

/** Identifies an object's content by length and ETag, or by length and modification time if it has no ETag. */
final class Version {
  final String tag;
  final long length;

  Version(String tag, long length) {
    this.tag = tag;
    this.length = length;
  }

  static Version of(FileStatus status) {
    String etag = etag(status);
    String tag = etag == null || etag.isEmpty() ? "mtime:" + status.getModificationTime() : "etag:" + etag;
    return new Version(tag.replace("\"", ""), status.getLen());
  }

  boolean hasEtag() {
    return tag.startsWith("etag:");
  }

  boolean matches(FileStatus status) {
    return length == status.getLen() && tag.equals(of(status).tag);
  }

  /** Uses reflection, because the connectors and their releases have no common interface for it. */
  private static String etag(FileStatus status) {
    for (String getter : new String[] {"getETag", "getEtag"}) {
      try {
        return (String) status.getClass().getMethod(getter).invoke(status);
      } catch (ReflectiveOperationException e) {
        Log.LOG.trace("{} has no {}", status.getClass(), getter);
      }
    }
    return null;
  }
}
