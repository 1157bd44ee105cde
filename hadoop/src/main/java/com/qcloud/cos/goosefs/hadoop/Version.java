package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.fs.FileStatus;

/** Identifies an object's content by length and ETag, or by length and modification time if it has no ETag. */
final class Version {
  final String tag;
  final long length;
  /** The modification time, in whole seconds for an object store, or -1 if it is not compared. */
  final long modifiedMs;

  Version(String tag, long length) {
    this(tag, length, -1);
  }

  private Version(String tag, long length, long modifiedMs) {
    this.tag = tag;
    this.length = length;
    this.modifiedMs = modifiedMs;
  }

  /** Returns a version that the master has reported. */
  static Version of(String tag, Entry entry) {
    return new Version(tag, entry.length, tag.startsWith("etag:") ? wholeSeconds(entry.modifiedMs) : entry.modifiedMs);
  }

  static Version of(FileStatus status) {
    String etag = etag(status);
    String tag = etag == null || etag.isEmpty() ? "mtime:" + status.getModificationTime() : "etag:" + etag;
    return new Version(tag.replace("\"", ""), status.getLen());
  }

  Version withTime(long timeMs) {
    return new Version(tag, length, timeMs);
  }

  boolean hasEtag() {
    return tag.startsWith("etag:");
  }

  /** Returns the ETag without quotes, or null. */
  String etag() {
    return hasEtag() ? tag.substring(tag.indexOf(':') + 1) : null;
  }

  boolean matches(FileStatus status) {
    Version other = of(status);
    // The CHDFS plug-in gives no ETag for an object of a metadata-accelerated bucket.
    boolean isSameTime =
        hasEtag() && !other.hasEtag() && modifiedMs >= 0 && modifiedMs / 1000 == status.getModificationTime() / 1000;
    return length == other.length && (tag.equals(other.tag) || isSameTime);
  }

  /** Also accepts a status that has only a length, which Spark builds to infer a Parquet schema. */
  boolean satisfies(FileStatus given) {
    return matches(given) || length == given.getLen() && given.getModificationTime() == 0 && !of(given).hasEtag();
  }

  private static long wholeSeconds(long timeMs) {
    return timeMs - timeMs % 1000;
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
