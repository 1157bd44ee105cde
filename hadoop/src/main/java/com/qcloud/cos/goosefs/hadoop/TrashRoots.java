package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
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
  static void prepare(Operations operations, String directory) throws IOException {
    if (!directory.contains("/" + NAME + "/")) {
      return;
    }
    String shared = Operations.child(rootOf(directory, operations.namespaceRoots()), NAME);
    if (!OpenFiles.isWithin(directory, shared)) {
      return;
    }
    if (!operations.exists(shared)) {
      int mode = operations.status(Operations.parent(shared)).permission.toShort() | STICKY;
      operations.mkdirs(shared, new FsPermission((short) mode));
    }
  }

  /** Adds the current user's trash in a shared directory, or that of all users, if it exists. */
  static void collect(org.apache.hadoop.fs.FileSystem fs, Path shared, boolean allUsers, Collection<FileStatus> roots)
      throws IOException {
    Path own = new Path(shared, fs.getHomeDirectory().getName());
    if (allUsers && fs.exists(shared)) {
      Collections.addAll(roots, fs.listStatus(shared));
    } else if (fs.exists(own)) {
      roots.add(fs.getFileStatus(own));
    }
  }

  private static String rootOf(String path, Set<String> namespaces) {
    int end = path.indexOf('/', 1);
    String top = end < 0 ? path : path.substring(0, end);
    return namespaces.contains(top) ? top : "/";
  }
}
