package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.Arrays;
import java.util.concurrent.Future;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * A file that is being written. The native writer spools, retries and decides when flushed data is due.
 *
 * <p>Unpublished data has no name or attributes that could be changed. Before such a change, the bytes sent so far are
 * therefore published, and later ones are appended.
 */
final class OpenFile {
  private static final long RETRY_DELAY_MS_MIN = 1000;

  /** Identifies the file system that has opened the file. */
  final Operations operations;
  final FsPermission permission;
  final long blockBytes;
  /** The length of the file when it was opened. */
  final long startPosition;
  final long createdMs = System.currentTimeMillis();
  /** Held during each write, and while the file is renamed. */
  final Lock lock = new ReentrantLock();
  volatile String path;

  private final Handle writer;
  private volatile IOException failure;
  private volatile boolean closed;
  /** The commit of flushed data, or null. It stays set while the commit runs, so that an exiting JVM waits for it. */
  private volatile Future<?> commit;

  OpenFile(Operations operations, String path, Handle writer, FsPermission permission, long blockBytes,
      long startPosition) {
    this.operations = operations;
    this.path = path;
    this.writer = writer;
    this.permission = permission;
    this.blockBytes = blockBytes;
    this.startPosition = startPosition;
  }

  boolean isOpen() {
    return !closed && failure == null;
  }

  /** Returns the error that discarded the unpublished data, or null. */
  IOException failure() {
    return failure;
  }

  void write(byte[] bytes, int length) throws IOException {
    step(() -> {
      Native.write(writer.id, length == bytes.length ? bytes : Arrays.copyOf(bytes, length));
      writer.keepAlive();
      return null;
    });
  }

  /** Schedules a commit of the bytes sent so far. Returns false if they have to wait for the close instead. */
  boolean flush(boolean mayReplace) throws IOException {
    return step(() -> {
      Response response = writer.request("flush").add(mayReplace).call();
      boolean isAccepted = response.flag();
      long dueInMs = response.number();
      if (commit == null && dueInMs >= 0) {
        scheduleCommit(dueInMs);
      }
      return isAccepted;
    });
  }

  /** Runs the scheduled commit now, or waits for it. Without one, it does not wait for a write in progress. */
  void publishFlushed() {
    if (commit != null) {
      runCommit();
    }
  }

  /** Commits the flushed data. A failure is logged, and the stream's next call reports it. */
  private void runCommit() {
    boolean wasOpen = isOpen();
    try {
      step(() -> {
        if (commit != null) {
          Response response = sendCommit("publishFlushed");
          String obstacle = response.text();
          long dueInMs = response.number();
          if (dueInMs >= 0) {
            Log.LOG.warn("Cannot publish the flushed data of {} yet: {}", path, obstacle);
            commit.cancel(false);
            scheduleCommit(Math.max(dueInMs, RETRY_DELAY_MS_MIN));
          } else {
            cancelCommit();
          }
        }
        return null;
      });
    } catch (IOException e) {
      if (wasOpen) {
        Log.LOG.error("Discarded the unpublished data of {}: {}", path, e.getMessage());
      }
    }
  }

  /** Commits the bytes sent so far. The file stays open. */
  void publish() throws IOException {
    step(() -> {
      if (!closed) {
        sendCommit("publish");
      }
      cancelCommit();
      return null;
    });
  }

  /** Follows a rename. The caller has held the lock since it published the file. */
  void moveTo(String target) throws IOException {
    path = target;
    if (isOpen()) {
      step(writer.request("setPath").add(target)::call);
    }
  }

  void close() throws IOException {
    lock.lock();
    try {
      publish();
    } finally {
      closed = true;
      writer.close();
      lock.unlock();
    }
  }

  /** Drops the unpublished data, and makes all further writes fail. */
  void discard(IOException cause) {
    if (failure == null) {
      failure = cause;
    }
    writer.close();
  }

  private Response sendCommit(String operation) throws IOException {
    try {
      return writer.request(operation).call();
    } finally {
      TaskStatuses.OF_JVM.forget(path);
    }
  }

  private void scheduleCommit(long delayMs) {
    FlushedFiles.add(this);
    commit = Background.scheduleCommit(this::runCommit, delayMs);
  }

  private void cancelCommit() {
    if (commit != null) {
      commit.cancel(false);
      commit = null;
      FlushedFiles.remove(this);
    }
  }

  private <T> T step(IoCall<T> call) throws IOException {
    lock.lock();
    try {
      if (failure != null) {
        throw failure;
      }
      // An interrupt discards the writer, which must not happen to data that a flush has accepted.
      return commit == null ? call.call() : Native.uninterruptibly(call);
    } catch (IOException e) {
      discard(e);
      cancelCommit();
      throw failure;
    } finally {
      lock.unlock();
    }
  }
}
