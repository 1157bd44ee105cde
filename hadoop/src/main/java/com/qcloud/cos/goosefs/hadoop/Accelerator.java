package com.qcloud.cos.goosefs.hadoop;

import com.qcloud.cos.goosefs.hadoop.Route.StoreMatch;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.io.OutputStream;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.EnumSet;
import java.util.List;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicLong;
import java.util.function.Consumer;
import java.util.function.Supplier;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.token.DelegationTokenIssuer;
import org.apache.hadoop.security.token.Token;

/**
 * Transparent acceleration for one connector instance. Each method takes the connector's own implementation as
 * {@code store}, and decides whether to call it.
 *
 * <p>By default only file content comes from the cache, and only for the version that the connector reports. With
 * an explicit freshness, the status of known files comes from the master. In an exclusive namespace, all metadata and
 * changes go through GooseFS. Reads can fall back there, but changes cannot.
 */
final class Accelerator {
  private static final ThreadLocal<Path> LAST_LOCATED_DIRECTORY = new ThreadLocal<>();
  private static final AtomicLong INSTANCES = new AtomicLong();

  /** Differences between connectors. */
  enum Trait {
    /** Streams accept a seek past the end of the file. */
    SEEKS_PAST_END,
    /** Getting a file's status does not prove the permission to read it. */
    AUTHORIZES_AT_OPEN
  }

  /** The connector's own getFileStatus. */
  interface StatusCall {
    FileStatus of(Path path) throws IOException;
  }

  private final long instance = INSTANCES.incrementAndGet();
  private final org.apache.hadoop.fs.FileSystem connector;
  private final StatusCall storeStatus;
  private final KnownFiles.StatusFactory knownStatus;
  private final Supplier<Statistics> statistics;
  private final AtomicBoolean started = new AtomicBoolean();
  /** Gives the status from which an open file takes its version. */
  private StatusCall versionStatus;
  private List<Trait> traits;
  private Session session;
  private Monitor monitor;
  private MountTable mounts;
  private Operations operations;
  private Refresher refresher;
  private KnownFiles known;

  /** Creates an accelerator that passes everything to the store until it is started. */
  Accelerator(org.apache.hadoop.fs.FileSystem connector, StatusCall storeStatus, KnownFiles.StatusFactory knownStatus,
      Supplier<Statistics> statistics) {
    this.connector = connector;
    this.storeStatus = path -> ConnectorCalls.reading(() -> storeStatus.of(path));
    this.knownStatus = knownStatus;
    this.statistics = statistics;
    versionStatus = this.storeStatus;
  }

  /** Takes versions from {@code tagged} instead of the connector's status, except where it returns null. */
  void takeVersionsFrom(StatusCall tagged) {
    versionStatus = path -> {
      FileStatus status = tagged.of(qualify(path));
      return status == null ? storeStatus.of(path) : status;
    };
  }

  /** Starts without waiting for the cluster. {@code endpoint} is the connector's, or null if it is unknown. */
  void start(Configuration conf, String endpoint, Trait... connectorTraits) throws IOException {
    try {
      session = Session.acquire(this, conf, null);
    } catch (IOException e) {
      // Writing directly to the store of an exclusive namespace would leave its other users with stale metadata.
      if (e instanceof InterruptedIOException || !conf.getTrimmed(Settings.EXCLUSIVE_NAMESPACES, "").isEmpty()) {
        throw e;
      }
      Log.warnOnce("GooseFS acceleration is off, and all reads go to the store: " + e.getMessage());
      return;
    }
    traits = Arrays.asList(connectorTraits);
    monitor = session.monitor();
    operations = new Operations(session, true);
    refresher = new Refresher(session);
    mounts = new MountTable(session, endpoint);
    known = new KnownFiles(session, mounts, this::qualify);
    started.set(true);
  }

  boolean isStarted() {
    return started.get();
  }

  DelegationTokenIssuer[] tokenIssuers(DelegationTokenIssuer[] store) {
    return isEnabled() ? DelegationTokens.withCache(store, session) : store;
  }

  /** Takes the place of {@link #tokenIssuers} in releases of Hadoop that do not ask for them. */
  Token<?>[] addToken(Token<?>[] store, String renewer, Credentials credentials) throws IOException {
    boolean isNeeded = isEnabled() && !HadoopRelease.HAS_TOKEN_ISSUERS;
    return isNeeded ? DelegationTokens.withCacheToken(store, session, renewer, credentials) : store;
  }

  void close() {
    if (started.getAndSet(false)) {
      refresher.reportUploads();
      session.release(this);
    }
  }

  /** Opens a file. {@code given} is the status that the caller has passed to openFile, or null. */
  FSDataInputStream open(Path path, FileStatus given, IoCall<FSDataInputStream> original) throws IOException {
    IoCall<FSDataInputStream> store = () -> ConnectorCalls.reading(original);
    // The connector rejects a status that does not fit the path.
    if (!isEnabled() || given != null && (!given.isFile() || !given.getPath().getName().equals(path.getName()))) {
      return store.call();
    }
    Route route = routeForOpen(path);
    if (route == null ? mounts.isLoaded() : Refresher.isScratch(route.path) && !isExclusive(route)) {
      return store.call();
    }
    CacheSource cache = route == null || isExclusive(route) ? null : openKnown(path, given);
    Runnable onOutdated = cache == null ? null : () -> known.outdated(qualify(path));
    if (cache == null && route != null && monitor.isAvailable()) {
      cache = isExclusive(route)
          ? query(path, () -> operations.open(route.path, statistics.get()), () -> null)
          : openCurrentVersion(path, route, given, store);
    }
    if (cache == null) {
      // The connector may open a newer version than the one that a task remembers.
      endReuse(path);
      return FallbackInputStream.wrap(store.call(), session);
    }
    if (reusingReader(path) != null) {
      onOutdated = () -> endReuse(path);
    }
    Source source = new FailoverSource(path, cache, session, () -> versionStatus.of(path), store, onOutdated);
    boolean seeksPastEnd = traits.contains(Trait.SEEKS_PAST_END);
    FSDataInputStream stream = GooseInputStream.open(path, source, seeksPastEnd, statistics.get());
    if (given != null) {
      // The caller knows this version's length, so the stream must not switch to another version.
      stream.seek(0);
    }
    return stream;
  }

  /** Returns the workers for a range of a file, or the connector's {@code defaults} if they are not known. */
  BlockLocation[] locate(FileStatus file, long start, long length, BlockLocation[] defaults) throws IOException {
    String mapped = file != null && file.isFile() && start < file.getLen() ? map(file.getPath()) : null;
    // S3A also locates every file that it deletes, renames or copies.
    if (mapped == null || !monitor.isAvailable() || ConnectorCalls.isChanging() || Refresher.isScratch(mapped)) {
      return defaults;
    }
    boolean followsSibling = file.getPath().getParent().equals(LAST_LOCATED_DIRECTORY.get());
    LAST_LOCATED_DIRECTORY.set(file.getPath().getParent());
    try {
      Response response = session.request("locateObject").add(mapped).add(file.getLen())
          .add(followsSibling).call(session.settings().timeoutMs);
      return response.hasMore() ? new Entry(response).locations(start, length) : defaults;
    } catch (AccessControlException e) {
      Log.LOG.debug("Cannot locate {}", mapped, e);
    } catch (IOException e) {
      monitor.allowFallback(e);
    }
    return defaults;
  }

  FileStatus getFileStatus(Path path) throws IOException {
    String mapped = mapExclusive(path);
    if (mapped != null) {
      return query(path, () -> operations.status(mapped).toStatus(qualify(path)), () -> storeStatus.of(path));
    }
    FileStatus status = statusIfKnown(path);
    return status == null ? reusedStatus(path, storeStatus) : status;
  }

  /** Serves exists and isFile for a connector that does not build them on getFileStatus. */
  boolean isKnownFileOr(Path path, IoCall<Boolean> store) throws IOException {
    return mapExclusive(path) == null && statusIfKnown(path) != null || ConnectorCalls.reading(store);
  }

  FileStatus[] listStatus(Path path, IoCall<FileStatus[]> store) throws IOException {
    String mapped = mapExclusive(path);
    if (mapped != null) {
      return query(path, () -> operations.list(mapped, qualify(path)), store);
    }
    FileStatus[] entries = ConnectorCalls.reading(store);
    // No task may open an older version than a listing has shown.
    endReuse(path);
    if (comparesListing(path)) {
      known.listed(qualify(path), Arrays.asList(entries));
    }
    return entries;
  }

  /** Serves the iterators of a connector that does not build them on listStatus. */
  <T extends FileStatus> RemoteIterator<T> list(Path path, IoCall<RemoteIterator<T>> store) throws IOException {
    RemoteIterator<T> entries = ConnectorCalls.reading(store);
    boolean compares = comparesListing(path);
    boolean endsReuse = SparkTask.isOnClassPath() && isEnabled() && !ConnectorCalls.isChanging();
    if (!compares && !endsReuse) {
      return entries;
    }
    return new ComparedListing<>(entries, batch -> {
      endReuse(path);
      if (compares) {
        known.listed(null, batch);
      }
    });
  }

  /** Keeps the trash of an exclusive namespace inside it, because a rename cannot leave it. */
  Path trashRoot(Path path, Path usual) {
    try {
      Route route = route(path);
      if (route == null || !isExclusive(route) || sameNamespace(route, usual)) {
        return usual;
      }
      Path root = qualify(path);
      while (!root.isRoot() && sameNamespace(route, root.getParent())) {
        root = root.getParent();
      }
      return new Path(new Path(root, TrashRoots.NAME), connector.getHomeDirectory().getName());
    } catch (IOException e) {
      Log.LOG.warn("Cannot find the namespace of {}; using the trash in the home directory", path, e);
      return usual;
    }
  }

  Collection<FileStatus> trashRoots(boolean allUsers, Collection<FileStatus> usual) {
    List<FileStatus> roots = new ArrayList<>(usual);
    try {
      for (Path root : exclusiveRootsIn(new Path("/"))) {
        TrashRoots.collect(connector, new Path(root, TrashRoots.NAME), allUsers, roots);
      }
    } catch (IOException e) {
      Log.LOG.warn("Cannot find the trash of all namespaces", e);
    }
    return roots;
  }

  FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, IoCall<FSDataOutputStream> store)
      throws IOException {
    String mapped = mapForChange(path);
    return mapped == null
        ? writeInStore(path, store)
        : createThrough(path, mapped, permission, overwrite, true);
  }

  FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      IoCall<FSDataOutputStream> store) throws IOException {
    if (flags.contains(CreateFlag.APPEND)) {
      return append(path, store);
    }
    String mapped = mapForChange(path);
    return mapped == null
        ? writeInStore(path, store)
        : createThrough(path, mapped, permission, flags.contains(CreateFlag.OVERWRITE), false);
  }

  FSDataOutputStream append(Path path, IoCall<FSDataOutputStream> store) throws IOException {
    rejectIfExclusive(path, "append");
    return writeInStore(path, store);
  }

  boolean truncate(Path path, IoCall<Boolean> store) throws IOException {
    rejectIfExclusive(path, "truncate");
    changing(path);
    return changeInStore(store, () -> report(path, it -> refresher.written(it, false)));
  }

  void concat(Path target, Path[] sources, IoCall<Boolean> store) throws IOException {
    rejectIfExclusive(target, "concat");
    changing(target);
    for (Path source : sources) {
      rejectIfExclusive(source, "concat");
      changing(source);
    }
    changeInStore(store, () -> {
      report(target, it -> refresher.written(it, false));
      Arrays.stream(sources).forEach(source -> report(source, it -> refresher.removed(it)));
    });
  }

  /** Runs the connector's upload of a local file or tree. */
  void copyInStore(Path target, IoCall<Boolean> store) throws IOException {
    changing(target);
    changeInStore(store, () -> report(target, it -> refresher.written(it, true)));
  }

  boolean mkdirs(Path path, FsPermission permission, IoCall<Boolean> store) throws IOException {
    String mapped = mapForChange(path);
    if (mapped == null) {
      // Not recorded as a change: jobs call this for existing directories, and it alters no file.
      return changeInStore(store, () -> report(path, it -> refresher.written(it, false)));
    }
    return naming(path, () -> {
      TrashRoots.prepare(operations, mapped);
      return operations.mkdirs(mapped, Operations.forDirectory(permission, connector.getConf()));
    });
  }

  boolean delete(Path path, boolean recursive, IoCall<Boolean> store) throws IOException {
    String mapped = mapTreeForChange(path);
    if (mapped == null) {
      changing(path);
      return changeInStore(store, () -> report(path, it -> refresher.removed(it)));
    }
    // The connectors never empty a whole bucket.
    return !qualify(path).isRoot() && naming(path, () -> operations.delete(mapped, recursive));
  }

  boolean rename(Path source, Path target, IoCall<Boolean> store) throws IOException {
    String from = mapTreeForChange(source);
    String to = mapForChange(target);
    if (from == null && to == null) {
      changing(source);
      changing(target);
      return changeInStore(store, () -> {
        report(target, it -> refresher.renamed(it, source.getName()));
        report(source, it -> refresher.removed(it));
      });
    }
    if (from == null || to == null) {
      throw new IOException("cannot rename " + source + " to " + target
          + ": only one of them is in an exclusive GooseFS namespace; copy and delete instead");
    }
    return naming(source, () -> operations.move(from, to));
  }

  boolean writesThroughCache(Path path) throws IOException {
    return mapForChange(path) != null;
  }

  void rejectIfExclusive(Path path, String operation) throws IOException {
    if (writesThroughCache(path)) {
      throw Unsupported.refuse(
          path + ": " + operation + " is not supported in a namespace listed in " + Settings.EXCLUSIVE_NAMESPACES);
    }
  }

  /** Opens the connector's output stream, and reports the file when the stream is closed. */
  FSDataOutputStream writeInStore(Path path, IoCall<FSDataOutputStream> store) throws IOException {
    report(path, it -> refresher.creating(it));
    changing(path);
    FSDataOutputStream stream = ConnectorCalls.changing(store);
    AtomicBoolean isOpen = new AtomicBoolean(true);
    return new FSDataOutputStream(stream, null, stream.getPos()) {
      @Override
      public OutputStream getWrappedStream() {
        return stream.getWrappedStream();
      }

      // Some connectors publish the data at a flush.
      @Override
      public void flush() throws IOException {
        super.flush();
        endReuse(path);
      }

      @Override
      public void hflush() throws IOException {
        super.hflush();
        endReuse(path);
      }

      @Override
      public void hsync() throws IOException {
        super.hsync();
        endReuse(path);
      }

      @Override
      public void close() throws IOException {
        super.close();
        if (isOpen.getAndSet(false)) {
          report(path, it -> refresher.written(it, false));
        }
      }
    };
  }

  /** Notes that the connector is about to change a file or tree. From then on, this JVM asks the store about it. */
  void changing(Path path) {
    if (started.get()) {
      KnownFiles.changing(qualify(path));
      endReuse(path);
    }
  }

  /** Notes that the connector is about to complete a multipart upload. */
  void completingUpload(Path path) {
    report(path, it -> refresher.completingUpload(it));
  }

  private FileStatus statusIfKnown(Path path) throws IOException {
    return isEnabled() ? known.status(qualify(path), knownStatus, () -> storeStatus.of(path)) : null;
  }

  /** Calls {@code store}, unless the current task may reuse its last response. */
  private FileStatus reusedStatus(Path path, StatusCall store) throws IOException {
    String reader = reusingReader(path);
    String mapped = reader == null ? null : map(path);
    return mapped == null
        ? store.of(path)
        : TaskStatuses.OF_JVM.get(reader, qualify(path), mapped, () -> store.of(path));
  }

  /** Returns a name for the current task and this file system, or null if each call must ask the store. */
  private String reusingReader(Path path) throws IOException {
    // A status that only supplies a version cannot replace the connector's own.
    boolean isCandidate = TaskStatuses.isColumnar(path) && !ConnectorCalls.isInside() && versionStatus == storeStatus;
    String attempt = isCandidate ? SparkTask.currentAttempt() : null;
    Route route = attempt == null ? null : route(path);
    boolean mayReuse = route != null && route.freshness == Route.Freshness.DEFAULT && monitor.isAvailable()
        && !Refresher.isScratch(route.path) && !isExclusive(route);
    return mayReuse ? attempt + " " + instance : null;
  }

  /** Makes all tasks of this JVM ask the store again about a file or tree. */
  private void endReuse(Path path) {
    if (started.get()) {
      TaskStatuses.OF_JVM.forget(qualify(path).toUri().getPath());
    }
  }

  private boolean comparesListing(Path path) throws IOException {
    return isEnabled() && !ConnectorCalls.isChanging() && known.mayList(qualify(path));
  }

  /** Returns null unless the master may choose the version, and has the one that the caller expects. */
  private CacheSource openKnown(Path path, FileStatus given) throws IOException {
    CacheSource cache = known.open(qualify(path), statistics.get());
    if (cache != null && given != null && !cache.version.satisfies(given)) {
      cache.close();
      return null;
    }
    return cache;
  }

  /** Returns null if the cache cannot serve the version that the connector has reported, or reports now. */
  private CacheSource openCurrentVersion(Path path, Route route, FileStatus given, IoCall<FSDataInputStream> store)
      throws IOException {
    Version expected = given == null ? null : Version.of(given);
    boolean usesGiven = expected != null && expected.hasEtag() && !KnownFiles.wasChanged(qualify(path));
    try (Handle lookup = new Handle()) {
      if (attempt(session.request("lookUp").add(lookup.id).add(route.path)::call) == null) {
        return null;
      }
      FileStatus status = usesGiven ? given : reusedStatus(path, versionStatus);
      if (!status.isFile() || expected != null && expected.hasEtag() && !expected.matches(status)) {
        return null;
      }
      Version version = Version.of(status);
      // A length and a time do not identify an object in another store.
      if (!version.hasEtag() && route.store == StoreMatch.DIFFERENT) {
        return null;
      }
      // Files without an ETag are in a POSIX file system, where the status needs no read permission.
      if (!version.hasEtag() || traits.contains(Trait.AUTHORIZES_AT_OPEN)) {
        store.call().close();
      }
      return attempt(() -> openVersion(lookup, route, status));
    }
  }

  private CacheSource openVersion(Handle lookup, Route route, FileStatus status) throws IOException {
    Version version = Version.of(status);
    Settings settings = session.settings();
    Handle reader = new Handle();
    Request request = session.request("openVersion").add(reader.id).add(lookup.id).add(version.tag).add(version.length);
    long modifiedMs = reader.fill(() -> request.call(settings.timeoutMs)).number();
    if (route.store == StoreMatch.UNKNOWN && modifiedMs / 1000 == status.getModificationTime() / 1000) {
      mounts.confirmStore(route);
    }
    return new CacheSource(session, reader, version, settings.readTimeoutMs, statistics.get());
  }

  /** Returns null after a failure that allows using the store. */
  private <T> T attempt(IoCall<T> cache) throws IOException {
    try {
      return cache.call();
    } catch (IOException e) {
      monitor.allowFallback(e);
      return null;
    }
  }

  /** Reads metadata of an exclusive namespace, where the master is the authority while it is available. */
  private <T> T query(Path path, IoCall<T> cache, IoCall<T> store) throws IOException {
    try {
      if (monitor.isAvailable()) {
        return naming(path, cache);
      }
    } catch (UnavailableException e) {
      monitor.allowFallback(e);
    }
    return store.call();
  }

  /** Adds the caller's URI to a native error, which names only the GooseFS path. Keeps the exception's class. */
  private <T> T naming(Path path, IoCall<T> cache) throws IOException {
    try {
      return cache.call();
    } catch (IOException e) {
      try {
        throw e.getClass().getConstructor(String.class).newInstance(qualify(path) + ": " + e.getMessage());
      } catch (ReflectiveOperationException noConstructor) {
        throw e;
      }
    }
  }

  private FSDataOutputStream createThrough(Path path, String mapped, FsPermission permission, boolean overwrite,
      boolean createParents) throws IOException {
    FsPermission masked = Operations.forFile(permission, connector.getConf());
    long blockBytes = session.settings().blockBytes;
    OpenFile file = naming(path, () -> operations.create(mapped, masked, overwrite, createParents, blockBytes));
    return new FSDataOutputStream(new GooseOutputStream(file), statistics.get());
  }

  /** Runs the connector's change, and reports it even if it fails: part of it may have happened. */
  private static boolean changeInStore(IoCall<Boolean> store, Runnable report) throws IOException {
    try {
      return ConnectorCalls.changing(store);
    } finally {
      report.run();
    }
  }

  /** Ends the reuse of statuses, and passes the GooseFS path to {@code refresh} if the path is accelerated. */
  private void report(Path path, Consumer<String> refresh) {
    endReuse(path);
    try {
      String mapped = map(path);
      if (mapped != null) {
        refresh.accept(mapped);
      }
    } catch (IOException e) {
      Log.LOG.debug("Cannot report the change of {} to GooseFS", path, e);
    }
  }

  private boolean isEnabled() {
    return started.get() && session.settings().enabled;
  }

  private boolean hasExclusiveNamespaces() {
    return isEnabled() && !session.settings().exclusiveNamespaces.isEmpty();
  }

  /** At another endpoint, a change through GooseFS might reach another store than the job has named. */
  private boolean isExclusive(Route route) {
    boolean isListed = session.settings().exclusiveNamespaces.contains(route.namespace);
    if (isListed && route.store == StoreMatch.DIFFERENT) {
      Log.warnOnce("The namespace " + route.namespace + " is not treated as exclusive, because " + connector.getUri()
          + " has another endpoint. If both are one store, map its URI in " + Settings.PREFIX + "aliases");
    }
    return isListed && route.store != StoreMatch.DIFFERENT;
  }

  private List<Path> exclusiveRootsIn(Path path) throws IOException {
    List<Path> roots = new ArrayList<>();
    if (hasExclusiveNamespaces()) {
      mounts.rootsIn(qualify(path)).forEach((root, route) -> {
        if (isExclusive(route)) {
          roots.add(root);
        }
      });
    }
    return roots;
  }

  private boolean sameNamespace(Route route, Path path) throws IOException {
    Route other = route(path);
    return other != null && other.namespace.equals(route.namespace);
  }

  /** Qualifies a path as the connectors do: they use their own bucket, whatever the path's authority is. */
  private Path qualify(Path path) {
    return Path.getPathWithoutSchemeAndAuthority(path)
        .makeQualified(connector.getUri(), connector.getWorkingDirectory());
  }

  /** Returns null if the path is not accelerated. */
  private Route route(Path path) throws IOException {
    return isEnabled() ? mounts.resolve(qualify(path)) : null;
  }

  /** Returns the GooseFS path, or null if the path is not accelerated. */
  private String map(Path path) throws IOException {
    Route route = route(path);
    return route == null ? null : route.path;
  }

  private Route routeForOpen(Path path) throws IOException {
    if (session.settings().rejectsUnmapped && map(path) == null) {
      monitor.reload();
      if (monitor.isAvailable() && map(path) == null) {
        throw new IOException(qualify(path) + " is in no GooseFS namespace; mount it with `goosefs ns create`, or set "
            + Settings.PREFIX + "scope to GFS_UFS");
      }
    }
    return route(path);
  }

  private String mapExclusive(Path path) throws IOException {
    Route route = hasExclusiveNamespaces() ? route(path) : null;
    return route != null && isExclusive(route) ? route.path : null;
  }

  private String mapForChange(Path path) throws IOException {
    if (!hasExclusiveNamespaces() || knowsExclusiveNamespaces()) {
      return mapExclusive(path);
    }
    monitor.reload();
    if (!monitor.isConnected()) {
      throw new UnavailableException("cannot change " + path + ": it may be in an exclusive namespace, and GooseFS at "
          + session.settings().masters + " is unavailable; retry when it has recovered");
    }
    if (!knowsExclusiveNamespaces()) {
      Log.warnOnce(Settings.EXCLUSIVE_NAMESPACES + " = " + session.settings().exclusiveNamespaces
          + " names a namespace that does not exist; compare it with `goosefs ns ls`");
    }
    return mapExclusive(path);
  }

  /** Like mapForChange, and refuses a directory above an exclusive namespace, which only the store could change. */
  private String mapTreeForChange(Path path) throws IOException {
    String mapped = mapForChange(path);
    if (mapped == null && !exclusiveRootsIn(path).isEmpty()) {
      throw new IOException("cannot move or delete " + path + ": it contains an exclusive GooseFS namespace;"
          + " delete the namespace first");
    }
    return mapped;
  }

  private boolean knowsExclusiveNamespaces() throws IOException {
    List<String> namespaces = monitor.namespaces();
    return namespaces != null && namespaces.containsAll(session.settings().exclusiveNamespaces);
  }
}
