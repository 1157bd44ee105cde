package com.qcloud.cos.goosefs.hadoop;

import java.io.Closeable;
import java.io.IOException;
import java.lang.ref.PhantomReference;
import java.lang.ref.Reference;
import java.lang.ref.ReferenceQueue;
import java.util.HashMap;
import java.util.Map;
import java.util.WeakHashMap;

/** Closes resources whose owners have become unreachable. */
final class Reaper {
  private static final long INTERVAL_MS = 1000;
  private static final ReferenceQueue<Object> UNREACHABLE = new ReferenceQueue<>();
  private static final Map<Reference<?>, Closeable> RESOURCES = new HashMap<>();
  private static final Map<Object, Object> OWNERS_BY_USER = new WeakHashMap<>();
  private static boolean isScheduled;

  private Reaper() {}

  /** The resource must not refer to its owner. */
  static synchronized void closeAfter(Object owner, Closeable resource) {
    RESOURCES.put(new PhantomReference<>(owner, UNREACHABLE), resource);
    if (!isScheduled) {
      scheduleNext();
    }
  }

  /** Keeps an owner reachable as long as {@code user} is, and returns the latter. */
  static synchronized <T> T retainFor(T user, Object owner) {
    OWNERS_BY_USER.put(user, owner);
    return user;
  }

  private static void closeUnreachable() {
    try {
      for (Closeable resource = poll(); resource != null; resource = poll()) {
        try {
          resource.close();
        } catch (IOException | RuntimeException e) {
          Log.LOG.warn("Cannot close {}", resource, e);
        }
      }
    } finally {
      scheduleNext();
    }
  }

  private static synchronized Closeable poll() {
    // The map drops the entries of collected keys only when it is used.
    OWNERS_BY_USER.size();
    return RESOURCES.remove(UNREACHABLE.poll());
  }

  private static synchronized void scheduleNext() {
    isScheduled = !RESOURCES.isEmpty();
    if (isScheduled) {
      Background.schedule(Reaper::closeUnreachable, INTERVAL_MS);
    }
  }
}
