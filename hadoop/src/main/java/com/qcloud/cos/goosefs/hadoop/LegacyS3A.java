package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.Date;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.s3a.S3AFileStatus;

/** Calls S3A before Hadoop 3.3, whose statuses have no ETag. Uses reflection, because these signatures have changed. */
final class LegacyS3A {
  private LegacyS3A() {}

  static FileStatus status(long length, long modifiedMs, Path path, long blockBytes, String owner) throws IOException {
    try {
      return S3AFileStatus.class.getConstructor(long.class, long.class, Path.class, long.class, String.class)
          .newInstance(length, modifiedMs, path, blockBytes, owner);
    } catch (ReflectiveOperationException e) {
      throw new IOException("cannot build the status of " + path + " for this release of hadoop-aws", e);
    }
  }

  /** Sends one HEAD request. Returns null after any failure, which the connector's own status then reports. */
  static FileStatus statusWithEtag(S3AFileSystem fs, Path path) {
    if (path.isRoot()) {
      return null;
    }
    try {
      return new TaggedStatus(path, fs.getClass().getMethod("getObjectMetadata", Path.class).invoke(fs, path));
    } catch (ReflectiveOperationException e) {
      Log.LOG.debug("Cannot get the ETag of {}", path, e);
      return null;
    }
  }

  private static Object get(Object metadata, String getter) throws ReflectiveOperationException {
    return metadata.getClass().getMethod(getter).invoke(metadata);
  }

  /** A status in which {@link Version} finds an ETag. */
  static final class TaggedStatus extends FileStatus {
    private static final long serialVersionUID = 1L;

    private final String etag;

    TaggedStatus(Path path, Object metadata) throws ReflectiveOperationException {
      super((Long) get(metadata, "getContentLength"), false, 1, 0, modifiedMs(metadata), path);
      etag = (String) get(metadata, "getETag");
    }

    public String getETag() {
      return etag;
    }

    private static long modifiedMs(Object metadata) throws ReflectiveOperationException {
      Date modified = (Date) get(metadata, "getLastModified");
      return modified == null ? 0 : modified.getTime();
    }
  }
}
