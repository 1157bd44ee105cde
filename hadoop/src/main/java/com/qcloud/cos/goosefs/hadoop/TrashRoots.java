package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;

/**
 * Places the trash. A rename cannot leave its namespace, so each namespace has its own {@code .Trash/USER}, as an
 * encryption zone has on HDFS. The namespace of the home directory keeps Hadoop's usual trash.
 */
final class TrashRoots {
  static final String NAME = org.apache.hadoop.fs.FileSystem.TRASH_PREFIX;

  private static final int STICKY = 01000;

  private final Operations operations;
  private final String home;

  TrashRoots(Operations operations, String home) {
    this.operations = operations;
    this.home = home;
  }

  /** Returns the directory that holds all users' trash for a path, or null if the home directory's trash serves. */
  String sharedFor(String path) throws IOException {
    Set<String> namespaces = operations.namespaceRoots();
    String root = rootOf(path, namespaces);
    return root.equals(rootOf(home, namespaces)) ? null : Operations.child(root, NAME);
  }

  /** Returns the shared directories that exist and that this user may see. */
  List<String> allShared() throws IOException {
    Set<String> roots = new TreeSet<>(operations.namespaceRoots());
    roots.add("/");
    List<String> found = new ArrayList<>();
    for (String root : roots) {
      try {
        if (operations.exists(Operations.child(root, NAME))) {
          found.add(Operations.child(root, NAME));
        }
      } catch (AccessControlException e) {
        Log.LOG.debug("Cannot look for trash in {}", root, e);
      }
    }
    return found;
  }

  /**
   * Precedes the creation of a directory. If that would create a shared directory, creates it with the mode of the
   * namespace's root. Hadoop would make it private to the first user who deletes something.
   */
  void prepare(String directory) throws IOException {
    String shared = directory.contains("/" + NAME + "/") ? sharedFor(directory) : null;
    if (shared == null || !OpenFiles.isWithin(directory, shared)) {
      return;
    }
    try {
      operations.status(shared);
    } catch (FileNotFoundException e) {
      int mode = operations.status(Operations.parent(shared)).permission.toShort() | STICKY;
      operations.mkdirs(shared, new FsPermission((short) mode));
    }
  }

  private static String rootOf(String path, Set<String> namespaces) {
    int end = path.indexOf('/', 1);
    String top = end < 0 ? path : path.substring(0, end);
    return namespaces.contains(top) ? top : "/";
  }
}
