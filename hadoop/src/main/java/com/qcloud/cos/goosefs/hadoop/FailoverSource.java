package com.qcloud.cos.goosefs.hadoop;

import java.io.EOFException;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.nio.ByteBuffer;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSExceptionMessages;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;

/**
 * Reads from the cache while it works, and otherwise through the original connector.
 *
 * <p>A connector may return bytes of a newer object without an error. The version is therefore compared when the
 * store takes over, and again at the end of the file, at the return to the cache and at close.
 */
final class FailoverSource implements Source {
  private final Path path;
  private final CacheSource cache;
  private final Session session;
  private final Monitor monitor;
  private final IoCall<FileStatus> storeStatus;
  private final IoCall<FSDataInputStream> storeOpen;
  /** Set if the version came from the master or may be reused. Called when the store turns out not to have it. */
  private final Runnable onOutdated;
  private volatile Version version;
  private volatile FSDataInputStream store;
  /** Set when the cluster works but cannot serve this version. */
  private volatile boolean uncacheable;
  private volatile boolean closed;
  private volatile boolean changed;
  /** Whether the store has returned bytes since the version was last compared. */
  private boolean unverified;

  FailoverSource(Path path, CacheSource cache, Session session,
      IoCall<FileStatus> storeStatus, IoCall<FSDataInputStream> storeOpen, Runnable onOutdated) {
    this.path = path;
    this.cache = cache;
    this.session = session;
    this.monitor = session.monitor();
    this.storeStatus = storeStatus;
    this.storeOpen = storeOpen;
    this.onOutdated = onOutdated;
    this.version = cache.version;
  }

  @Override
  public long length() {
    return version.length;
  }

  @Override
  public synchronized boolean switchVersion() throws IOException {
    if (onOutdated == null || store != null) {
      return false;
    }
    version = Version.of(storeStatus.call());
    uncacheable = true;
    changed = false;
    return true;
  }

  @Override
  public void read(long position, ByteBuffer target, Access access) throws IOException {
    checkUnchanged();
    long end = position + target.remaining();
    if (!readCache(position, target, access)) {
      readStore(end - target.remaining(), target);
    } else if (store != null) {
      closeStore();
    }
  }

  @Override
  public void unbuffer() throws IOException {
    cache.unbuffer();
    closeStore();
  }

  @Override
  public void close() throws IOException {
    closed = true;
    cache.close();
    closeStore();
    checkUnchanged();
  }

  private boolean readCache(long position, ByteBuffer target, Access access) throws IOException {
    if (uncacheable || !monitor.isAvailable() || !session.settings().enabled) {
      return false;
    }
    try {
      cache.read(position, target, access);
      return true;
    } catch (IOException e) {
      checkOpen();
      monitor.allowFallback(e);
      uncacheable = !(e instanceof UnavailableException);
      cache.unbuffer();
      return false;
    }
  }

  private synchronized void readStore(long position, ByteBuffer target) throws IOException {
    checkOpen();
    if (store == null) {
      compareVersions();
      store = storeOpen.call();
    }
    int count = target.remaining();
    unverified = true;
    store.seek(position);
    while (target.hasRemaining()) {
      if (BaseInputStream.transfer(store::read, target) < 0) {
        verify();
        throw new EOFException(path + " ended before its expected length of " + length() + " bytes; open it again");
      }
    }
    session.count(Counter.FALLBACK, count);
    if (position + count == length()) {
      verify();
    }
  }

  private synchronized void closeStore() throws IOException {
    try (FSDataInputStream closing = store) {
      store = null;
      verify();
    }
  }

  private void verify() throws IOException {
    try {
      if (unverified) {
        compareVersions();
      }
    } catch (FileNotFoundException e) {
      // The object may have been replaced before it was removed.
      changed = true;
      throw e;
    }
    unverified = false;
  }

  private void compareVersions() throws IOException {
    try {
      if (!version.matches(storeStatus.call())) {
        changed = true;
      }
      checkUnchanged();
    } catch (FileNotFoundException | VersionMismatchException e) {
      if (onOutdated != null) {
        onOutdated.run();
      }
      throw e;
    }
  }

  private void checkUnchanged() throws VersionMismatchException {
    if (changed) {
      throw new VersionMismatchException(path + " changed in the store while it was being read; open it again");
    }
  }

  private void checkOpen() throws IOException {
    if (closed) {
      throw new IOException(path + ": " + FSExceptionMessages.STREAM_IS_CLOSED);
    }
  }
}
