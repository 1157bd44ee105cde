package com.qcloud.cos.goosefs.hadoop;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.hadoop.util.ShutdownHookManager;

/** Publishes flushed data when the JVM exits. Hadoop closes neither uncached file systems nor those of FileContext. */
final class FlushedFiles {
  private static final Set<OpenFile> FILES = ConcurrentHashMap.newKeySet();

  static {
    try {
      ShutdownHookManager.get()
          .addShutdownHook(() -> FILES.forEach(OpenFile::publishFlushed), FileSystem.SHUTDOWN_HOOK_PRIORITY + 1);
    } catch (IllegalStateException e) {
      Log.LOG.debug("The JVM is already exiting, so only a close will publish flushed data", e);
    }
  }

  private FlushedFiles() {}

  static void add(OpenFile file) {
    FILES.add(file);
  }

  static void remove(OpenFile file) {
    FILES.remove(file);
  }
}
