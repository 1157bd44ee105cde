package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.concurrent.locks.Lock;
import java.util.concurrent.locks.ReentrantLock;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * A file that is being written, as a draft that the master publishes at the commit.
 *
 * <p>A draft has no name or attributes that could be changed. Before such a change, the bytes sent so far are therefore
 * published. The next write starts another draft with a copy of them.
 */
final class OpenFile {
  private static final int COPY_BYTES = 1 << 20;
  private static final int OWNER_READ_WRITE = 0600;

  final FsPermission permission;
  final long blockBytes;
  final long createdMs = System.currentTimeMillis();
  /** Held during each write, and while the file is renamed. */
  final Lock lock = new ReentrantLock();
  volatile String path;
  /** Whether the master has the file with a mode that may forbid this write. */
  volatile boolean mayBeReadOnly;

  private final Operations operations;
  /** Null while all bytes are published. */
  private volatile Handle draft;
  private volatile IOException failure;
  private volatile boolean closed;
  private long sentBytes;

  OpenFile(Operations operations, String path, Handle draft, FsPermission permission, long blockBytes) {
    this.operations = operations;
    this.path = path;
    this.draft = draft;
    this.permission = permission;
    this.blockBytes = blockBytes;
  }

  boolean isOpen() {
    return !closed && failure == null;
  }

  /** Returns the error that discarded the draft, or null. */
  IOException failure() {
    return failure;
  }

  void write(byte[] bytes, int length) throws IOException {
    step(() -> {
      resume().request("write").add(bytes, length).call();
      sentBytes += length;
      return null;
    });
  }

  void flush() throws IOException {
    step(() -> draft == null ? null : draft.request("flush").call());
  }

  /** Commits the bytes sent so far. The file stays open. */
  void publish() throws IOException {
    step(() -> {
      if (draft != null) {
        try (Handle committed = draft) {
          withOwnerAccess(committed.request("commit")::call);
        }
        draft = null;
      }
      return null;
    });
  }

  void close() throws IOException {
    try {
      publish();
    } finally {
      closed = true;
    }
  }

  /** Aborts the draft, and makes all further writes fail. */
  void discard(IOException cause) {
    if (failure == null) {
      failure = cause;
    }
    Handle aborted = draft;
    if (aborted != null) {
      aborted.close();
    }
  }

  private void step(IoCall<?> call) throws IOException {
    lock.lock();
    try {
      if (failure != null) {
        throw failure;
      }
      call.call();
    } catch (IOException e) {
      discard(e);
      throw failure;
    } finally {
      lock.unlock();
    }
  }

  private Handle resume() throws IOException {
    if (draft == null) {
      mayBeReadOnly = true;
      withOwnerAccess(() -> {
        draft = operations.begin(path, permission, true, false, blockBytes);
        copyPublished();
        return null;
      });
    }
    return draft;
  }

  private void copyPublished() throws IOException {
    try (Source published = operations.open(path, new Statistics(FileSystem.SCHEME))) {
      if (published.length() != sentBytes) {
        throw new IOException("another writer has replaced " + path + " while it was open");
      }
      ByteBuffer buffer = ByteBuffer.allocate((int) Math.min(sentBytes, COPY_BYTES));
      for (long position = 0; position < sentBytes; position += buffer.limit()) {
        buffer.clear();
        buffer.limit((int) Math.min(sentBytes - position, COPY_BYTES));
        published.read(position, buffer, Source.Access.STREAM);
        draft.request("write").add(buffer.array(), buffer.limit()).call();
      }
    }
  }

  /** Lets the writer finish a file that it has made read-only. The master checks the mode for every draft. */
  private void withOwnerAccess(IoCall<?> call) throws IOException {
    int mode = mayBeReadOnly ? operations.status(path).permission.toShort() : OWNER_READ_WRITE;
    if ((mode & OWNER_READ_WRITE) == OWNER_READ_WRITE) {
      call.call();
      return;
    }
    operations.change(path, mode | OWNER_READ_WRITE, null, null, -1, -1);
    try {
      call.call();
    } finally {
      operations.change(path, mode, null, null, -1, -1);
    }
  }
}
