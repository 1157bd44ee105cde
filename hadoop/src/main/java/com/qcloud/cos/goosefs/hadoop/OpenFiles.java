package com.qcloud.cos.goosefs.hadoop;

import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.WeakHashMap;

/** The {@code gfs://} files that a session is writing. */
final class OpenFiles {
  /** Each file with its serial number. Weak, so that an abandoned stream is collected and its draft is aborted. */
  private final Map<OpenFile, Long> files = new WeakHashMap<>();
  private long added;

  synchronized void add(OpenFile file) {
    files.keySet().removeIf(each -> !each.isOpen());
    files.put(file, added++);
  }

  /** Returns the files at or below a path, oldest first, which is the order for locking them. */
  synchronized List<OpenFile> within(String path) {
    List<OpenFile> found = new ArrayList<>();
    for (OpenFile file : files.keySet()) {
      if (file.isOpen() && isWithin(file.path, path)) {
        found.add(file);
      }
    }
    found.sort(Comparator.comparing(files::get));
    return found;
  }

  static boolean isWithin(String path, String top) {
    return path.startsWith(top)
        && (path.length() == top.length() || top.length() == 1 || path.charAt(top.length()) == '/');
  }
}
