package com.qcloud.cos.goosefs.hadoop;

import java.net.URI;
import java.util.HashSet;
import java.util.Set;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.Path;

/** A bounded set of trees in stores. When it is full, the deepest trees are widened to their parents. */
final class PathSet {
  private static final Pattern S3 = Pattern.compile("^(?i)s3[an]?:");
  private static final Pattern COS = Pattern.compile("^(?i)cosn?:");
  private static final Pattern TRAILING_SLASHES = Pattern.compile("/+\\z");

  private final int capacity;
  private Set<String> tops = new HashSet<>();

  PathSet(int capacity) {
    this.capacity = capacity;
  }

  synchronized void add(Path qualified) {
    if (!covers(qualified)) {
      tops.add(canonical(qualified));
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
      tops.remove(canonical(qualified));
    }
  }

  synchronized boolean covers(Path qualified) {
    String path = tops.isEmpty() ? "" : canonical(qualified);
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

  /** Returns one text for all URIs of a path. */
  private static String canonical(Path path) {
    URI uri = path.toUri();
    String text = uri.getScheme() + "://" + uri.getAuthority() + uri.getPath();
    String withScheme = COS.matcher(S3.matcher(text).replaceFirst("s3:")).replaceFirst("cosn:");
    return TRAILING_SLASHES.matcher(withScheme).replaceFirst("");
  }

  private static int depth(String path) {
    return (int) path.chars().filter(letter -> letter == '/').count();
  }
}
