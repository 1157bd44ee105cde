package com.qcloud.cos.goosefs.hadoop;

import java.io.Closeable;
import java.io.IOException;
import java.lang.ref.PhantomReference;
import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/** Refers to a native object. Closing it, from any thread, ends the calls in progress with an exception. */
final class Handle implements Closeable {
  private static final ReferenceQueue<Handle> ABANDONED = new ReferenceQueue<>();
  private static final Map<Reference<?>, Long> OPEN = new ConcurrentHashMap<>();

  final long id;
  private final Reference<Handle> reference = new PhantomReference<>(this, ABANDONED);

  /** Allocates an empty handle for a request to fill, and frees the handles that were dropped without a close. */
  Handle() throws IOException {
    Native.checkLoaded();
    for (Reference<?> next = ABANDONED.poll(); next != null; next = ABANDONED.poll()) {
      free(next);
    }
    id = Native.allocate();
    OPEN.put(reference, id);
  }

  Request request(String operation) {
    return new Request(this, operation);
  }

  /** Runs the call that fills this handle, and closes the handle if it fails. */
  <T> T fill(IoCall<T> call) throws IOException {
    try {
      return call.call();
    } catch (IOException | RuntimeException e) {
      close();
      throw e;
    }
  }

  /** Keeps this handle from being collected before this point. Java 8 has no reachabilityFence. */
  synchronized void keepAlive() {}

  @Override
  public void close() {
    free(reference);
  }

  private static void free(Reference<?> reference) {
    Long id = OPEN.remove(reference);
    if (id != null) {
      Native.close(id);
    }
  }
}
