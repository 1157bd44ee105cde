package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.Iterator;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.function.LongSupplier;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;

/**
 * Remembers for one second the statuses that Spark's tasks got from a store. A task asks for a Parquet or ORC file's
 * status and opens it several times, and each call would cost a HEAD request.
 */
final class TaskStatuses {
  /** One table serves all file systems, so that a change through any of them ends the reuse. */
  static final TaskStatuses OF_JVM = new TaskStatuses(System::nanoTime);
  static final int LOOKUPS_MAX = 1024;
  private static final long LIFETIME_NANOS = TimeUnit.SECONDS.toNanos(1);

  private final LongSupplier clockNanos;
  /** By reader and URI, oldest first. */
  private final Map<String, Lookup> lookups = new LinkedHashMap<>();

  /** One request to the store. */
  private static final class Lookup {
    private final String storePath;
    private final String mappedPath;
    private final long startedNanos;
    /** Null unless the store has returned a version of a file. */
    private volatile FileStatus status;

    Lookup(String storePath, String mappedPath, long startedNanos) {
      this.storePath = storePath;
      this.mappedPath = mappedPath;
      this.startedNanos = startedNanos;
    }
  }

  TaskStatuses(LongSupplier clockNanos) {
    this.clockNanos = clockNanos;
  }

  /** Returns whether a file's name suggests a format whose files are not replaced while a query reads them. */
  static boolean isColumnar(Path path) {
    return path.getName().endsWith(".parquet") || path.getName().endsWith(".orc");
  }

  /**
   * Returns the status that {@code reader} got within the last second, or else calls {@code store}. {@code path} is
   * qualified, and {@code mapped} is its GooseFS path.
   */
  FileStatus get(String reader, Path path, String mapped, IoCall<FileStatus> store) throws IOException {
    String key = reader + " " + path;
    Lookup lookup;
    synchronized (this) {
      dropOldest();
      Lookup earlier = lookups.get(key);
      // A status is mutable, and ViewFs gives it another path.
      if (earlier != null && earlier.status != null && path.equals(earlier.status.getPath())) {
        return earlier.status;
      }
      // Recorded before the request, so that a change meanwhile discards its response.
      lookup = new Lookup(path.toUri().getPath(), mapped, clockNanos.getAsLong());
      lookups.remove(key);
      lookups.put(key, lookup);
      dropOldest();
    }
    FileStatus status = store.call();
    if (status.isFile() && Version.of(status).hasEtag()) {
      lookup.status = status;
    }
    return status;
  }

  /** Ends the reuse for a file or tree, given its path in a bucket or in GooseFS. A false match costs one request. */
  synchronized void forget(String path) {
    String directory = path.endsWith("/") ? path : path + "/";
    dropOldest();
    lookups.values().removeIf(it -> it.storePath.equals(path) || it.storePath.startsWith(directory)
        || it.mappedPath.equals(path) || it.mappedPath.startsWith(directory));
  }

  /** Drops the lookups that have expired or exceed the limit. */
  private void dropOldest() {
    long nowNanos = clockNanos.getAsLong();
    Iterator<Lookup> oldestFirst = lookups.values().iterator();
    while (oldestFirst.hasNext()) {
      if (nowNanos - oldestFirst.next().startedNanos < LIFETIME_NANOS && lookups.size() <= LOOKUPS_MAX) {
        return;
      }
      oldestFirst.remove();
    }
  }
}
