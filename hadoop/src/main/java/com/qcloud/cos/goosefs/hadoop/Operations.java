package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.SortedMap;
import java.util.TreeMap;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/** File-system operations on GooseFS paths, with the results and exceptions of HDFS. */
class Operations {
  private static final long BLOCK_BYTES_MIN = 1 << 20;

  private final Session session;
  private final boolean transparent;

  /** Transparent operations always write through, and their reads time out early so that they can fall back. */
  Operations(Session session, boolean transparent) {
    this.session = session;
    this.transparent = transparent;
  }

  Entry status(String path) throws IOException {
    return status(path, false, FsAction.NONE);
  }

  Entry status(String path, boolean located, FsAction access) throws IOException {
    return new Entry(query(session.request("status").add(path).add(located).add(access.ordinal())));
  }

  boolean exists(String path) throws IOException {
    try {
      status(path);
      return true;
    } catch (FileNotFoundException e) {
      return false;
    }
  }

  /** Returns the entries, by name, that a listing of the directory shows even if the master lacks them. */
  SortedMap<String, Entry> pendingEntries(String directory) {
    return new TreeMap<>();
  }

  Set<String> namespaceRoots() throws IOException {
    Set<String> roots = new HashSet<>();
    for (Response response = session.request("namespaces").call(); response.hasMore();) {
      response.text();
      roots.add(response.text());
    }
    return roots;
  }

  /** Compares a known path with the store. A status that decides a change must follow this call. */
  void recheck(String path) throws IOException {
    session.request("recheck").add(path).call();
  }

  /** Compares a path and everything below it with the store. */
  void recheckTree(String path) throws IOException {
    session.request("recheckTree").add(path).call();
  }

  FileStatus[] list(String path, Path shownAs) throws IOException {
    List<FileStatus> statuses = new ArrayList<>();
    Listing listing = new Listing(this, path, shownAs, false, any -> true);
    while (listing.hasNext()) {
      statuses.add(listing.next());
    }
    return statuses.toArray(new FileStatus[0]);
  }

  Response listPage(String directory, String after, boolean located) throws IOException {
    return query(session.request("list").add(directory).add(after).add(located));
  }

  CacheSource open(String path, Statistics statistics) throws IOException {
    Handle reader = new Handle();
    Response opened = reader.fill(() -> query(session.request("open").add(reader.id).add(path).add(transparent)));
    Version version = new Version(opened.text(), opened.number());
    return new CacheSource(session, reader, version, transparent ? session.settings().readTimeoutMs : 0, statistics);
  }

  OpenFile create(String path, FsPermission permission, boolean overwrite, boolean createParents, long blockBytes)
      throws IOException {
    Handle writer = new Handle();
    Request request = session.request("create").add(writer.id).add(path).add(overwrite).add(createParents)
        .add(unmasked(permission)).add(Math.max(blockBytes, BLOCK_BYTES_MIN)).add(transparent).add(umask(permission));
    writer.fill(request::call);
    return new OpenFile(this, path, writer, permission, blockBytes, 0);
  }

  OpenFile append(String path) throws IOException {
    Handle writer = new Handle();
    Response file = writer.fill(() -> query(session.request("append").add(writer.id).add(path)));
    long length = file.number();
    return new OpenFile(this, path, writer, new FsPermission((short) file.number()), file.number(), length);
  }

  /** Returns whether {@code hflush} and {@code hsync} schedule a commit. */
  boolean publishesFlushes() {
    return !transparent && session.settings().publishesFlushes;
  }

  /** Changes the attributes that are not null or negative. */
  void change(String path, int mode, String owner, String group, long modifiedMs, long accessedMs) throws IOException {
    session.request("change").add(path).add(mode).add(owner).add(group).add(modifiedMs).add(accessedMs).call();
  }

  boolean mkdirs(String path, FsPermission permission) throws IOException {
    session.request("mkdirs").add(path).add(unmasked(permission)).add(umask(permission)).call();
    return true;
  }

  /** Deletes a file or tree. The root of a namespace is emptied and stays. The root of all namespaces is left alone. */
  boolean delete(String path, boolean recursive) throws IOException {
    if (isRoot(path)) {
      if (!recursive && new Listing(this, path, new Path(path), false, any -> true).hasNext()) {
        throw new PathIsNotEmptyDirectoryException(path);
      }
      return false;
    }
    try {
      session.request("delete").add(path).add(recursive).call();
      return true;
    } catch (FileNotFoundException | ParentNotDirectoryException e) {
      return false;
    } finally {
      TaskStatuses.OF_JVM.forget(path);
    }
  }

  /** Renames without replacing. An existing target directory receives the source as a child. */
  boolean move(String source, String target) throws IOException {
    if (isRoot(source)) {
      return false;
    }
    String inside = child(target, source.substring(source.lastIndexOf('/') + 1));
    try {
      if (target.equals(source) || inside.equals(source)) {
        return moveExactly(source, isDirectory(target) ? inside : target);
      }
      // The rename looks up its target anyway, and that is usually free.
      try {
        return moveExactly(source, target);
      } catch (FileAlreadyExistsException e) {
        if (!isDirectory(target)) {
          throw e;
        }
        return moveExactly(source, inside);
      }
    } catch (FileNotFoundException | FileAlreadyExistsException e) {
      Log.LOG.debug("Cannot rename {} to {}", source, target, e);
      return false;
    }
  }

  /** Returns false if the destination lies below the source. */
  private boolean moveExactly(String source, String destination) throws IOException {
    if (destination.startsWith(source + "/")) {
      return false;
    }
    if (destination.equals(source)) {
      status(source);
    } else {
      rename(source, destination, false);
    }
    return true;
  }

  /** Renames to exactly this target, and replaces it in the same step if allowed. */
  void rename(String source, String target, boolean replace) throws IOException {
    if (source.equals(target)) {
      status(source);
      throw new FileAlreadyExistsException("cannot rename " + source + " to itself");
    }
    try {
      session.request("rename").add(source).add(target).add(replace).call();
    } finally {
      TaskStatuses.OF_JVM.forget(source);
      TaskStatuses.OF_JVM.forget(target);
    }
  }

  static boolean isRoot(String path) {
    return "/".equals(path);
  }

  static String child(String directory, String name) {
    return (isRoot(directory) ? "/" : directory + "/") + name;
  }

  /** Returns the parent's path. The root is its own parent. */
  static String parent(String path) {
    return path.substring(0, Math.max(path.lastIndexOf('/'), 1));
  }

  /** Applies the configured umask to the permission of a new file, which may be null. The result has both modes. */
  static FsPermission forFile(FsPermission permission, Configuration conf) {
    FsPermission requested = permission == null ? FsPermission.getFileDefault() : permission;
    return CreateModes.applyUmask(requested, FsPermission.getUMask(conf));
  }

  static FsPermission forDirectory(FsPermission permission, Configuration conf) {
    return forFile(permission == null ? FsPermission.getDirDefault() : permission, conf);
  }

  private static int unmasked(FsPermission permission) {
    FsPermission unmasked = CreateModes.unmasked(permission);
    return permission.toShort() | (unmasked == null ? 0 : unmasked.toShort());
  }

  /** Returns the bits that Hadoop has cleared, which include a requested sticky bit. */
  private static int umask(FsPermission permission) {
    return unmasked(permission) & ~permission.toShort();
  }

  /** Waits out a master failover, like the rename that it is part of. */
  private boolean isDirectory(String path) throws IOException {
    recheck(path);
    try {
      return (transparent ? new Operations(session, false) : this).status(path).isDirectory;
    } catch (FileNotFoundException e) {
      return false;
    }
  }

  private Response query(Request request) throws IOException {
    try {
      return request.call(transparent ? session.settings().timeoutMs : 0);
    } catch (ParentNotDirectoryException e) {
      throw new FileNotFoundException(e.getMessage());
    }
  }
}
