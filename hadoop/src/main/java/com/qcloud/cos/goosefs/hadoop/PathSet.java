package com.qcloud.cos.goosefs.hadoop;

import java.util.HashSet;
import java.util.Set;
import org.apache.hadoop.fs.Path;

/** A bounded set of trees in stores. When it is full, the deepest trees are widened to their parents. */
final class PathSet {
  private final int capacity;
  private Set<String> tops = new HashSet<>();

  PathSet(int capacity) {
    this.capacity = capacity;
  }

  synchronized void add(Path qualified) {
    if (!covers(qualified)) {
      tops.add(MountTable.canonical(qualified));
    }
    if (tops.size() > capacity) {
      // The URI of a bucket has two slashes.
      for (int depth = tops.stream().mapToInt(PathSet::depth).max().orElse(0); depth > 2; depth--) {
        widen(depth);
        if (tops.size() <= capacity / 2) {
          break;
        }
      }
    }
  }

  /** Undoes {@link #add}, unless the tree has been widened. */
  synchronized void remove(Path qualified) {
    if (!tops.isEmpty()) {
      tops.remove(MountTable.canonical(qualified));
    }
  }

  synchronized boolean covers(Path qualified) {
    String path = tops.isEmpty() ? "" : MountTable.canonical(qualified);
    for (int end = path.length(); end > 0; end = path.lastIndexOf('/', end - 1)) {
      if (tops.contains(path.substring(0, end))) {
        return true;
      }
    }
    return false;
  }

  private void widen(int depth) {
    Set<String> wider = new HashSet<>();
    tops.forEach(top -> wider.add(depth(top) < depth ? top : top.substring(0, top.lastIndexOf('/'))));
    tops = wider;
  }

  private static int depth(String path) {
    return (int) path.chars().filter(letter -> letter == '/').count();
  }
}
