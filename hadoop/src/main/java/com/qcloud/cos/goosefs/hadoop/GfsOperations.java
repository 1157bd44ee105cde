package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.List;
import java.util.SortedMap;
import java.util.TreeMap;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileSystem.Statistics;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/**
 * The operations of {@code gfs://}, in which a client sees and can change the files that it is writing, as on HDFS.
 *
 * <p>The master knows neither a new file nor its missing parents before the commit. Such paths are called pending.
 */
final class GfsOperations extends Operations {
  private static final FsPermission PARENT_PERMISSION =
      CreateModes.applyUmask(FsPermission.getDirDefault(), new FsPermission((short) 022));

  private final Session session;
  /** Shows only the master's state. */
  private final Operations master;
  private final OpenFiles openFiles;

  GfsOperations(Session session) {
    super(session, false);
    this.session = session;
    this.master = new Operations(session, false);
    this.openFiles = session.openFiles;
  }

  boolean isPending(String path) throws IOException {
    return !openFiles.within(path).isEmpty() && !master.exists(path);
  }

  @Override
  Entry status(String path, boolean located, FsAction access) throws IOException {
    // Taken first: a file that is closed in between is then known to the master.
    List<OpenFile> files = openFiles.within(path);
    try {
      return master.status(path, located, access);
    } catch (FileNotFoundException e) {
      if (files.isEmpty()) {
        throw e;
      }
      return pendingEntry(path, files.get(0));
    }
  }

  @Override
  SortedMap<String, Entry> pendingEntries(String directory) {
    String prefix = child(directory, "");
    SortedMap<String, Entry> entries = new TreeMap<>();
    for (OpenFile file : openFiles.within(directory)) {
      String path = file.path;
      if (path.startsWith(prefix)) {
        int end = path.indexOf('/', prefix.length());
        Entry entry = pendingEntry(end < 0 ? path : path.substring(0, end), file);
        entries.put(entry.name, entry);
      }
    }
    return entries;
  }

  @Override
  CacheSource open(String path, Statistics statistics) throws IOException {
    if (isBeingWritten(path) && isPending(path)) {
      throw new FileNotFoundException("cannot read " + path + ": it is still being written; close it first");
    }
    return master.open(path, statistics);
  }

  @Override
  OpenFile create(String path, FsPermission permission, boolean overwrite, boolean createParents, long blockBytes)
      throws IOException {
    if (openFiles.within(path).stream().anyMatch(file -> !overwrite || !file.path.equals(path))) {
      throw new FileAlreadyExistsException(path + " already exists: this client is writing it, or a file below it");
    }
    checkParents(path);
    if (!createParents) {
      createIfPending(parent(path));
    }
    OpenFile file = master.create(path, permission, overwrite, createParents, blockBytes);
    openFiles.add(file);
    return file;
  }

  @Override
  OpenFile append(String path) throws IOException {
    if (isBeingWritten(path) && isPending(path)) {
      throw new IOException("cannot append to " + path + ": this client is still creating it; close it first");
    }
    OpenFile file = master.append(path);
    openFiles.add(file);
    return file;
  }

  /** Commits the flushed data of the files that were opened through this object. */
  void publishFlushed() {
    openFiles.within("/").stream().filter(file -> file.operations == master).forEach(OpenFile::publishFlushed);
  }

  @Override
  boolean mkdirs(String path, FsPermission permission) throws IOException {
    if (isBeingWritten(path)) {
      throw new FileAlreadyExistsException(path + " already exists: this client is writing it");
    }
    checkParents(path);
    return master.mkdirs(path, permission);
  }

  @Override
  boolean delete(String path, boolean recursive) throws IOException {
    List<OpenFile> files = openFiles.within(path);
    if (!recursive && !pendingEntries(path).isEmpty()) {
      throw new PathIsNotEmptyDirectoryException(path);
    }
    boolean wasDeleted = master.delete(path, recursive);
    if (isRoot(path)) {
      return wasDeleted;
    }
    files.forEach(file -> file.discard(new FileNotFoundException(file.path + " was deleted while it was open")));
    return wasDeleted || !files.isEmpty();
  }

  @Override
  void rename(String source, String target, boolean replace) throws IOException {
    List<OpenFile> replaced = openFiles.within(target);
    if (!replaced.isEmpty() && (!replace || source.equals(target) || !isBeingWritten(target))) {
      throw new FileAlreadyExistsException(target + " already exists: this client is writing it, or a file below it");
    }
    checkParents(target);
    createIfPending(parent(target));
    List<OpenFile> moved = openFiles.within(source);
    moved.forEach(file -> file.lock.lock());
    try {
      for (OpenFile file : moved) {
        if (file.isOpen()) {
          file.publish();
        }
      }
      master.rename(source, target, replace);
      for (OpenFile file : moved) {
        if (OpenFiles.isWithin(file.path, source)) {
          file.moveTo(target + file.path.substring(source.length()));
        }
      }
    } finally {
      moved.forEach(file -> file.lock.unlock());
    }
    replaced.forEach(file -> file.discard(new FileNotFoundException(target + " was replaced while it was open")));
  }

  /** Makes a pending path exist on the master, so that its attributes can be changed. */
  void prepareChange(String path) throws IOException {
    for (OpenFile file : openFiles.within(path)) {
      // A file that is being overwritten keeps its attributes, and can be changed as it is.
      if (file.path.equals(path) && !master.exists(path)) {
        file.publish();
      }
    }
    createIfPending(path);
  }

  private void createIfPending(String directory) throws IOException {
    if (isPending(directory)) {
      master.mkdirs(directory, PARENT_PERMISSION);
    }
  }

  private void checkParents(String path) throws ParentNotDirectoryException {
    for (OpenFile file : openFiles.within("/")) {
      if (!path.equals(file.path) && OpenFiles.isWithin(path, file.path)) {
        throw new ParentNotDirectoryException(file.path + " is a file that this client is writing");
      }
    }
  }

  private boolean isBeingWritten(String path) {
    return openFiles.within(path).stream().anyMatch(file -> file.path.equals(path));
  }

  /** Describes an open file, or one of its parents. As on HDFS, the length does not follow the writes. */
  private Entry pendingEntry(String path, OpenFile file) {
    boolean isDirectory = !path.equals(file.path);
    return new Entry(path.substring(path.lastIndexOf('/') + 1), isDirectory, file.blockBytes, file.createdMs,
        new FsPermission(isDirectory ? PARENT_PERMISSION : file.permission), session.user);
  }
}
