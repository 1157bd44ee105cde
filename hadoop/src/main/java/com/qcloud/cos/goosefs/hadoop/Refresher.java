package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.ArrayList;
import java.util.List;
import java.util.SortedSet;
import java.util.TreeSet;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import org.apache.hadoop.security.AccessControlException;

/**
 * Tells the master which paths a connector has changed in the store, for readers that use GooseFS's metadata.
 *
 * <p>Each method waits for the master, because the JVM may exit right after its last change. None fails. Paths are
 * GooseFS paths.
 */
final class Refresher {
  /** The first component that is a committer's scratch directory, or the temporary file of {@code hadoop fs -put}. */
  private static final Pattern SCRATCH = Pattern.compile(
      "/(_temporary|__magic(_job-[^/]*)?|\\.spark-staging-[^/]*|\\.hive-staging[^/]*|[^/]*\\._COPYING_)(?=/|\\z)");
  /** At this many pending uploads, they are reported without waiting for the end of their job. */
  private static final int UPLOADS_MAX = 100_000;
  /** Uploads that are reported again because their objects had not appeared yet. */
  private static final int RETRIED_UPLOADS_MAX = 1000;

  private final Session session;
  private final Monitor monitor;
  /** Files whose multipart uploads were being completed, and that have not been reported. Guarded by itself. */
  private final SortedSet<String> uploads = new TreeSet<>();

  Refresher(Session session) {
    this.session = session;
    this.monitor = session.monitor();
  }

  /** Returns whether a path is temporary. Such paths are kept out of the master's metadata. */
  static boolean isScratch(String path) {
    return SCRATCH.matcher(path).find();
  }

  /** Precedes the creation of a file. A job's output is reported before its commit marker exists. */
  void creating(String path) {
    if (path.startsWith("/_SUCCESS", path.lastIndexOf('/'))) {
      reportUploadsIn(parent(path));
    }
  }

  /** Reports a new or changed file or directory. With {@code isTree}, entries below it may have changed too. */
  void written(String path, boolean isTree) {
    if (!isScratch(path)) {
      synchronized (uploads) {
        uploads.remove(path);
      }
      send(session.timedRequest("refreshWritten").add(path).add(isTree));
    }
  }

  /** Reports a path that was deleted or moved away. */
  void removed(String path) {
    Matcher scratch = SCRATCH.matcher(path);
    if (scratch.find()) {
      if (scratch.end() < path.length()) {
        return;
      }
      // Every committer ends a job by deleting a scratch directory in its output directory. The deletion is reported
      // too, because a reader may have listed the output meanwhile.
      reportUploadsIn(parent(path));
    }
    send(session.timedRequest("refreshRemoved").add(path));
  }

  /** Reports the target of a rename whose source had this name. */
  void renamed(String target, String name) {
    if (!isScratch(target)) {
      send(session.timedRequest("refreshRenamed").add(target).add(Operations.child(target, name)));
    }
  }

  /** Notes that a multipart upload is about to be completed. It is reported when its stream or its job ends. */
  void completingUpload(String path) {
    if (isScratch(path)) {
      return;
    }
    boolean isFull;
    synchronized (uploads) {
      uploads.add(path);
      isFull = uploads.size() >= UPLOADS_MAX;
    }
    if (isFull) {
      reportUploads();
    }
  }

  void reportUploads() {
    reportUploadsIn("");
  }

  private void reportUploadsIn(String directory) {
    List<String> paths;
    synchronized (uploads) {
      // '0' follows '/'.
      SortedSet<String> below = uploads.subSet(directory + "/", directory + "0");
      paths = new ArrayList<>(below);
      below.clear();
    }
    if (paths.isEmpty()) {
      return;
    }
    Request request = session.timedRequest("refreshUploaded");
    paths.forEach(request::add);
    Response missing = send(request);
    if (missing != null) {
      // Another job may still be completing them.
      synchronized (uploads) {
        missing.texts().stream().limit(RETRIED_UPLOADS_MAX).forEach(uploads::add);
      }
    }
  }

  /** Returns null if the master was not updated. */
  private Response send(Request request) {
    try {
      return monitor.isAvailable() ? request.call() : null;
    } catch (UnavailableException e) {
      monitor.trip(e);
    } catch (AccessControlException | InterruptedIOException e) {
      Log.LOG.debug("Cannot report a change to GooseFS", e);
    } catch (IOException e) {
      Log.warnOnce("refresh", "Cannot report a change to GooseFS, so gfs:// readers may see it late: " + e.getMessage()
          + ". Further cases are logged at debug level.");
    }
    return null;
  }

  /** Returns the parent's path, or the empty string for the root. */
  private static String parent(String path) {
    return path.substring(0, path.lastIndexOf('/'));
  }
}
