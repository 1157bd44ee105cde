package com.qcloud.cos.goosefs.hadoop;

import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.Predicate;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.Path;

/** Maps store URIs to GooseFS paths by scheme, bucket and longest prefix of whole components. */
final class MountTable {
  private static final Pattern ALIAS = Pattern.compile("\\w+://.+=/.*");
  private static final Pattern S3 = Pattern.compile("^(?i)s3[an]?:");
  private static final Pattern COS = Pattern.compile("^(?i)cosn?:");
  private static final Pattern TRAILING_SLASHES = Pattern.compile("/+\\z");

  /** GooseFS directories by store URI, both without a trailing slash. */
  private final Map<String, String> directories = new HashMap<>();
  private final List<String> mountPoints;
  private final List<String> trusted;

  /**
   * Takes each namespace's path by its store URI, aliases of the form {@code URI=/path}, and the paths of the
   * namespaces with an explicit freshness.
   */
  MountTable(Map<String, String> namespaces, List<String> aliases, List<String> trusted) {
    this.trusted = trusted;
    mountPoints = new ArrayList<>(namespaces.values());
    namespaces.forEach(this::add);
    for (String alias : aliases) {
      if (ALIAS.matcher(alias).matches()) {
        int separator = alias.lastIndexOf("=/");
        add(alias.substring(0, separator), alias.substring(separator + 1));
      } else {
        Log.warnOnce("Ignoring \"" + alias + "\" in " + Settings.PREFIX + "aliases: expected scheme://host/dir=/path");
      }
    }
  }

  /** Returns the GooseFS path of a qualified path, or null if it is in no namespace. */
  String resolve(Path path) {
    String full = canonical(path);
    for (int end = full.length(); end > 0; end = full.lastIndexOf('/', end - 1)) {
      String directory = directories.get(full.substring(0, end));
      if (directory != null) {
        String mapped = directory + full.substring(end);
        // A namespace hides the root store's directory of the same name.
        if (directory.isEmpty() && !"/".equals(namespaceOf(mapped))) {
          return null;
        }
        return mapped.isEmpty() ? "/" : mapped;
      }
    }
    return null;
  }

  /** Returns the name of the namespace that contains a GooseFS path, or "/" for the root store. */
  String namespaceOf(String path) {
    int end = path.indexOf('/', 1);
    String top = end < 0 ? path : path.substring(0, end);
    return top.length() > 1 && mountPoints.contains(top) ? top.substring(1) : "/";
  }

  /** Returns whether the store of one of these namespaces lies below a qualified path. */
  boolean hasBelow(Path path, List<String> namespaces) {
    return hasBelow(path, directory -> namespaces.contains(namespaceOf(directory)));
  }

  /** Returns whether a GooseFS path, which may be null, is in a namespace with an explicit freshness. */
  boolean isTrusted(String path) {
    String namespace = path == null || trusted.isEmpty() ? null : namespaceOf(path);
    return namespace != null && trusted.contains("/".equals(namespace) ? namespace : "/" + namespace);
  }

  boolean hasTrustedBelow(Path path) {
    return !trusted.isEmpty() && hasBelow(path, this::isTrusted);
  }

  /** Returns the topmost directories of these namespaces in the bucket with this root. */
  List<Path> rootsIn(Path bucket, List<String> namespaces) {
    String prefix = canonical(bucket);
    List<Path> roots = new ArrayList<>();
    directories.forEach((uri, directory) -> {
      if ((uri + "/").startsWith(prefix + "/") && namespaces.contains(namespaceOf(directory))) {
        roots.add(new Path(bucket, new Path(null, null, "." + uri.substring(prefix.length()))));
      }
    });
    return roots;
  }

  private boolean hasBelow(Path path, Predicate<String> isWanted) {
    String prefix = canonical(path) + "/";
    return directories.entrySet().stream()
        .anyMatch(entry -> entry.getKey().startsWith(prefix) && isWanted.test(entry.getValue()));
  }

  private void add(String uri, String directory) {
    directories.put(canonical(uri), canonical(directory));
  }

  /** Returns one text for all URIs of a path. */
  static String canonical(Path path) {
    URI uri = path.toUri();
    return canonical(uri.getScheme() + "://" + uri.getAuthority() + uri.getPath());
  }

  private static String canonical(String uri) {
    String withScheme = COS.matcher(S3.matcher(uri).replaceFirst("s3:")).replaceFirst("cosn:");
    return TRAILING_SLASHES.matcher(withScheme).replaceFirst("");
  }
}
