package com.qcloud.cos.goosefs.hadoop;

import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.regex.Pattern;
import org.apache.hadoop.fs.Path;

/** Maps store URIs to GooseFS paths by scheme, bucket and longest prefix of whole components. */
final class MountTable {
  private static final Pattern ALIAS = Pattern.compile("\\w+://.+=/.*");

  /** GooseFS directories by store URI, both without a trailing slash. */
  private final Map<String, String> directories = new HashMap<>();
  private final List<String> mountPoints;

  /** Takes each namespace's path by its store URI, and aliases of the form {@code URI=/path}. */
  MountTable(Map<String, String> namespaces, List<String> aliases) {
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
    String prefix = canonical(path) + "/";
    return directories.entrySet().stream()
        .anyMatch(entry -> entry.getKey().startsWith(prefix) && namespaces.contains(namespaceOf(entry.getValue())));
  }

  private void add(String uri, String directory) {
    directories.put(canonical(uri), canonical(directory));
  }

  private static String canonical(Path path) {
    URI uri = path.toUri();
    return canonical(uri.getScheme() + "://" + uri.getAuthority() + uri.getPath());
  }

  private static String canonical(String uri) {
    return uri.replaceFirst("^s3a:", "s3:").replaceFirst("^cos:", "cosn:").replaceFirst("/+\\z", "");
  }
}
