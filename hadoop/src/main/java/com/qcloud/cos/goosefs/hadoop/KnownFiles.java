package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.UnaryOperator;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.security.AccessControlException;

/**
 * Gets the status of files from the master, in namespaces with an explicit freshness on the connector's own store.
 *
 * <p>The master is not asked about a path for which this JVM has better knowledge. Paths are qualified store paths.
 */
final class KnownFiles {
  private static final int PATHS_MAX = 100_000;
  /** Paths that this JVM has changed, as any user. */
  private static final PathSet CHANGED = new PathSet(PATHS_MAX);
  /** Files that a connector has shown in a version that the master may lack. */
  private static final PathSet UNCONFIRMED = new PathSet(PATHS_MAX);
  /** The times that connectors gave for objects that GooseFS wrote, by path, generation and estimated time. */
  private static final Map<String, Long> STORE_TIMES = new ConcurrentHashMap<>();

  /** Builds the status that the connector would return. */
  interface StatusFactory {
    FileStatus of(Path path, Entry entry, Version version) throws IOException;
  }

  private final Session session;
  private final Monitor monitor;
  private final MountTable mounts;
  private final UnaryOperator<Path> qualify;

  KnownFiles(Session session, MountTable mounts, UnaryOperator<Path> qualify) {
    this.session = session;
    this.monitor = session.monitor();
    this.mounts = mounts;
    this.qualify = qualify;
  }

  /** Precedes a change of a file or tree. */
  static void changing(Path path) {
    if (!Refresher.isScratch(path.toUri().getPath())) {
      CHANGED.add(path);
    }
  }

  static boolean wasChanged(Path path) {
    return CHANGED.covers(path);
  }

  /** Returns null if the connector must be asked. */
  FileStatus status(Path path, StatusFactory factory, IoCall<FileStatus> store) throws IOException {
    Response response = lookUp(path, -1);
    if (response == null) {
      return null;
    }
    String tag = response.text();
    Entry entry = new Entry(response);
    Version version = Version.of(tag, entry);
    if (!response.hasMore()) {
      return factory.of(path, entry, version);
    }
    // The master has only estimated the time. YARN rejects a resource whose time differs between two processes.
    String key = path + " " + response.number() + " " + entry.modifiedMs;
    Long storedMs = STORE_TIMES.get(key);
    if (storedMs != null) {
      return factory.of(path, entry, version.withTime(storedMs));
    }
    FileStatus status;
    try {
      status = store.call();
    } catch (FileNotFoundException e) {
      status = null;
    } catch (IOException e) {
      // The subclasses of this exception are timeouts, not interrupts.
      if (e.getClass() == InterruptedIOException.class) {
        throw e;
      }
      // A known file stays readable while the store is down or refuses this job.
      Log.LOG.debug("Cannot get the time of {} from the store", path, e);
      return factory.of(path, entry, version);
    }
    if (status == null || !status.isFile()) {
      outdated(path);
      return null;
    }
    if (version.withTime(status.getModificationTime()).matches(status)) {
      if (STORE_TIMES.size() >= PATHS_MAX) {
        STORE_TIMES.clear();
      }
      STORE_TIMES.put(key, status.getModificationTime());
    } else {
      // The caller now knows a newer length, so an open must not get the master's version.
      listed(null, Collections.singletonList(status));
    }
    return status;
  }

  /** Returns null if the connector must be asked. */
  CacheSource open(Path path, Statistics statistics) throws IOException {
    if (mapTrusted(path) == null) {
      return null;
    }
    Handle reader = new Handle();
    Response response = reader.fill(() -> lookUp(path, reader.id));
    if (response == null) {
      reader.close();
      return null;
    }
    Version version = Version.of(response.text(), new Entry(response));
    return new CacheSource(session, reader, version, session.settings().readTimeoutMs, statistics);
  }

  /** Makes the master refresh a file whose version the store turned out not to have. */
  void outdated(Path path) {
    try {
      // No known version matches this status.
      listed(null, Collections.singletonList(new FileStatus(Long.MAX_VALUE, false, 0, 0, 0, path)));
    } catch (IOException e) {
      UNCONFIRMED.add(path);
    }
  }

  /** Returns whether a listing of this path may show files of a namespace with an explicit freshness. */
  boolean mayList(Path path) throws IOException {
    Route route = mounts.resolve(path);
    return !mounts.isLoaded() || route != null && route.hasExplicitFreshness()
        || mounts.rootsIn(path).values().stream().anyMatch(root -> root.hasExplicitFreshness());
  }

  /**
   * Makes the master refresh the files that a connector's listing contradicts, for the sake of other JVMs too.
   * {@code complete} is the directory if these are all its entries, and otherwise null.
   */
  void listed(Path complete, List<? extends FileStatus> entries) throws IOException {
    boolean isLoaded = mounts.isLoaded();
    String directory = complete == null ? null : mapCompared(complete);
    Request request = session.timedRequest("compareListing").add(directory);
    List<Path> files = new ArrayList<>();
    for (FileStatus entry : entries) {
      Path path = qualify.apply(entry.getPath());
      String mapped = mapCompared(path);
      if (entry.isFile() && (mapped != null || !isLoaded)) {
        request.add(mapped).add(Version.of(entry).tag).add(entry.getLen()).add(entry.getModificationTime());
        files.add(path);
      }
    }
    if (directory != null || !files.isEmpty()) {
      files.forEach(isLoaded && send(request) ? UNCONFIRMED::remove : UNCONFIRMED::add);
    }
  }

  /** Returns the GooseFS path, or null if the master must not be asked. */
  private String mapTrusted(Path path) throws IOException {
    Route route = ConnectorCalls.isInside() ? null : mounts.resolve(path);
    boolean mayAsk = route != null && route.isTrusted && !Refresher.isScratch(route.path) && monitor.isAvailable()
        && !CHANGED.covers(path) && !UNCONFIRMED.covers(path);
    return mayAsk ? route.path : null;
  }

  /** Returns null unless the master has the file. Opens it in the handle {@code reader}, unless that is -1. */
  private Response lookUp(Path path, long reader) throws IOException {
    String mapped = mapTrusted(path);
    try {
      Response response = mapped == null ? null : session.timedRequest("knownFile").add(mapped).add(reader).call();
      return response != null && response.hasMore() ? response : null;
    } catch (IOException e) {
      monitor.allowFallback(e);
      return null;
    }
  }

  private boolean send(Request request) throws InterruptedIOException {
    try {
      return monitor.isAvailable() && request.call() != null;
    } catch (InterruptedIOException e) {
      throw e;
    } catch (UnavailableException e) {
      monitor.trip(e);
    } catch (AccessControlException e) {
      Log.LOG.debug("Cannot compare a listing with GooseFS", e);
    } catch (IOException e) {
      Log.warnOnce("listing", "Cannot compare a listing with GooseFS, so other processes may open older versions of its"
          + " files: " + e.getMessage() + ". Further cases are logged at debug level.");
    }
    return false;
  }

  /** Returns the GooseFS path if any job may take its version from the master, whatever this job's endpoint is. */
  private String mapCompared(Path path) throws IOException {
    Route route = mounts.resolve(path);
    return route != null && route.hasExplicitFreshness() && !Refresher.isScratch(route.path) ? route.path : null;
  }
}
