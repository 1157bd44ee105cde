package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.ContentSummary;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileChecksum;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FsStatus;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Options.ChecksumOpt;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathFilter;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.XAttrSetFlag;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.util.Progressable;

/** The {@code gfs://} file system, for {@code fs.gfs.impl}. */
public class FileSystem extends org.apache.hadoop.fs.FileSystem {
  static final String SCHEME = "gfs";

  private static final String NO_SNAPSHOTS = "GooseFS does not support snapshots; copy the directory instead";
  private static final List<String> CAPABILITIES = Arrays.asList(
      CommonPathCapabilities.FS_ACLS, CommonPathCapabilities.FS_APPEND,
      CommonPathCapabilities.FS_PERMISSIONS, CommonPathCapabilities.FS_XATTRS, CommonPathCapabilities.FS_CHECKSUMS);

  static {
    HadoopRelease.defineMissingTypes();
  }

  private final AtomicBoolean open = new AtomicBoolean();
  private URI uri;
  private Path home;
  private Path workingDirectory;
  private Session session;
  private GfsOperations operations;
  private TrashRoots trash;

  @Override
  public void initialize(URI name, Configuration conf) throws IOException {
    super.initialize(name, conf);
    setConf(conf);
    uri = URI.create(name.getScheme() + "://" + (name.getAuthority() == null ? "/" : name.getRawAuthority()));
    String user = UserGroupInformation.getCurrentUser().getShortUserName();
    home = new Path(uri.getScheme(), uri.getAuthority(), "/user/" + user);
    workingDirectory = home;
    session = Session.acquire(this, conf, name.getAuthority());
    operations = new GfsOperations(session);
    trash = new TrashRoots(operations, home.toUri().getPath());
    open.set(true);
  }

  @Override
  public String getScheme() {
    return SCHEME;
  }

  @Override
  public URI getUri() {
    return uri;
  }

  /** Returns the service name of delegation tokens, or null without Kerberos. */
  @Override
  public String getCanonicalServiceName() {
    return session.settings().tokenService;
  }

  @Override
  public Token<?> getDelegationToken(String renewer) throws IOException {
    return DelegationTokens.obtain(session, renewer, 0);
  }

  @Override
  public Path getHomeDirectory() {
    return home;
  }

  @Override
  public Path getTrashRoot(Path path) {
    try {
      String shared = trash.sharedFor(resolve(path));
      return shared == null ? super.getTrashRoot(path) : new Path(makeQualified(new Path(shared)), home.getName());
    } catch (IOException e) {
      Log.LOG.warn("Cannot find the namespace of {}; using the trash in the home directory", path, e);
      return super.getTrashRoot(path);
    }
  }

  @Override
  public Collection<FileStatus> getTrashRoots(boolean allUsers) {
    List<FileStatus> roots = new ArrayList<>(super.getTrashRoots(allUsers));
    try {
      for (String shared : trash.allShared()) {
        TrashRoots.collect(this, makeQualified(new Path(shared)), allUsers, roots);
      }
    } catch (IOException e) {
      Log.LOG.warn("Cannot find the trash of all namespaces", e);
    }
    return roots;
  }

  @Override
  public Path getWorkingDirectory() {
    return workingDirectory;
  }

  @Override
  public void setWorkingDirectory(Path directory) {
    workingDirectory = makeQualified(directory);
  }

  @Override
  @SuppressWarnings("deprecation")
  public long getDefaultBlockSize() {
    return session.settings().blockBytes;
  }

  @Override
  public boolean hasPathCapability(Path path, String capability) throws IOException {
    return HadoopRelease.HAS_PATH_CAPABILITIES && super.hasPathCapability(path, capability)
        || CAPABILITIES.contains(capability.toLowerCase(Locale.ROOT));
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    Source source = operations.open(forRead(path), statistics);
    return GooseInputStream.open(path, source, false, statistics);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize,
      short replication, long blockSize, Progressable progress) throws IOException {
    return createExactly(path, Operations.forFile(permission, getConf()), overwrite, true, blockSize);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, EnumSet<CreateFlag> flags, int bufferSize,
      short replication, long blockSize, Progressable progress, ChecksumOpt checksum) throws IOException {
    return flags.contains(CreateFlag.APPEND)
        ? createOrAppend(path, Operations.forFile(permission, getConf()), flags, true, blockSize)
        : create(path, permission, flags.contains(CreateFlag.OVERWRITE), bufferSize, replication, blockSize, progress);
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress) throws IOException {
    return createOrAppend(path, Operations.forFile(permission, getConf()), flags, false, blockSize);
  }

  /** Serves FileContext, which has applied its own umask. */
  @Override
  @SuppressWarnings("deprecation")
  protected FSDataOutputStream primitiveCreate(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress, ChecksumOpt checksum)
      throws IOException {
    operations.recheck(resolve(path));
    CreateFlag.validate(path, exists(path), flags);
    return createOrAppend(path, permission, flags, true, blockSize);
  }

  /** Throws IOException as Hadoop's class declares. Declaring it here would stop existing callers from compiling. */
  @Override
  public FSDataOutputStream append(Path path, int bufferSize, Progressable progress) {
    return IoCall.undeclared(() -> {
      OpenFile file = operations.append(forWrite(path));
      return new FSDataOutputStream(new GooseOutputStream(file), statistics, file.startPosition);
    });
  }

  @Override
  public boolean truncate(Path path, long length) {
    throw IoCall.undeclared(() -> Unsupported.refuse("GooseFS does not support truncate; write a new file instead"));
  }

  @Override
  public void concat(Path target, Path[] sources) throws IOException {
    throw Unsupported.refuse("GooseFS does not support concat; append the files instead");
  }

  @Override
  public Path createSnapshot(Path path, String name) throws IOException {
    throw Unsupported.refuse(NO_SNAPSHOTS);
  }

  @Override
  public void renameSnapshot(Path path, String oldName, String newName) throws IOException {
    throw Unsupported.refuse(NO_SNAPSHOTS);
  }

  @Override
  public void deleteSnapshot(Path path, String name) throws IOException {
    throw Unsupported.refuse(NO_SNAPSHOTS);
  }

  @Override
  public boolean mkdirs(Path path, FsPermission permission) throws IOException {
    TrashRoots.prepare(operations, resolve(path));
    return operations.mkdirs(forWrite(path), Operations.forDirectory(permission, getConf()));
  }

  @Override
  @SuppressWarnings("deprecation")
  protected void primitiveMkdir(Path path, FsPermission permission, boolean createParent) throws IOException {
    if (!createParent && !path.isRoot()) {
      operations.recheck(resolve(path.getParent()));
      getFileStatus(path.getParent());
    }
    operations.mkdirs(forWrite(path), permission);
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    return operations.delete(forWrite(path), recursive);
  }

  /** A move copies the store's current state, because its delete removes all that the store has. */
  @Override
  public void copyToLocalFile(boolean deleteSource, Path source, Path target, boolean useRawLocalFileSystem)
      throws IOException {
    if (deleteSource) {
      operations.recheckTree(resolve(source));
    }
    super.copyToLocalFile(deleteSource, source, target, useRawLocalFileSystem);
  }

  @Override
  public boolean rename(Path source, Path target) throws IOException {
    return operations.move(forWrite(source), resolve(target));
  }

  @Override
  @SuppressWarnings("deprecation")
  public void rename(Path source, Path target, Rename... options) throws IOException {
    operations.rename(forWrite(source), resolve(target), Arrays.asList(options).contains(Rename.OVERWRITE));
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return operations.status(forRead(path)).toStatus(makeQualified(path));
  }

  @Override
  public void access(Path path, FsAction action) throws IOException {
    operations.status(forRead(path), false, action);
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    return operations.list(forRead(path), makeQualified(path));
  }

  @Override
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    return new Listing(operations, forRead(path), makeQualified(path), false, any -> true);
  }

  @Override
  protected RemoteIterator<LocatedFileStatus> listLocatedStatus(Path path, PathFilter filter) throws IOException {
    Listing listing = new Listing(operations, forRead(path), makeQualified(path), true, filter);
    return new RemoteIterator<LocatedFileStatus>() {
      @Override
      public boolean hasNext() throws IOException {
        return listing.hasNext();
      }

      @Override
      public LocatedFileStatus next() throws IOException {
        return (LocatedFileStatus) listing.next();
      }
    };
  }

  @Override
  public BlockLocation[] getFileBlockLocations(FileStatus file, long start, long length) throws IOException {
    return file == null ? null : getFileBlockLocations(file.getPath(), start, length);
  }

  @Override
  public BlockLocation[] getFileBlockLocations(Path path, long start, long length) throws IOException {
    if (start < 0 || length < 0) {
      throw new IllegalArgumentException("the start and length of a range must not be negative");
    }
    return operations.status(forRead(path), true, FsAction.NONE).locations(start, length);
  }

  /**
   * Returns the writer's CRC32C. Returns null for part of a file, for a file loaded from a store, and to a DistCp job
   * that could not compare it.
   */
  @Override
  public FileChecksum getFileChecksum(Path path, long length) throws IOException {
    Entry entry = operations.status(forRead(path), false, FsAction.READ);
    boolean isKnown = entry.crc32c >= 0 && length >= entry.length;
    return DistCpChecksums.filter(getConf(), makeQualified(path), isKnown ? CrcChecksum.of((int) entry.crc32c) : null);
  }

  @Override
  public ContentSummary getContentSummary(Path path) throws IOException {
    if (operations.isPending(resolve(path))) {
      return super.getContentSummary(path);
    }
    Response summary = session.request("summary").add(forRead(path)).call();
    long bytes = summary.number();
    return new ContentSummary.Builder()
        .length(bytes).spaceConsumed(bytes).fileCount(summary.number()).directoryCount(summary.number()).build();
  }

  /** Returns the capacity and usage of the cache. */
  @Override
  public FsStatus getStatus(Path path) throws IOException {
    Response response = session.request("capacity").call();
    long capacity = response.number();
    long used = response.number();
    return new FsStatus(capacity, used, Math.max(0, capacity - used));
  }

  @Override
  public void setPermission(Path path, FsPermission permission) throws IOException {
    operations.change(forChange(path), permission.toShort(), null, null, -1, -1);
  }

  @Override
  public void setOwner(Path path, String owner, String group) throws IOException {
    operations.change(forChange(path), -1, owner, group, -1, -1);
  }

  @Override
  public void setTimes(Path path, long modifiedMs, long accessedMs) throws IOException {
    operations.change(forChange(path), -1, null, null, modifiedMs, accessedMs);
  }

  @Override
  public AclStatus getAclStatus(Path path) throws IOException {
    if (operations.isPending(resolve(path))) {
      FileStatus status = getFileStatus(path);
      return Acls.describe(status.getPermission(), status.getOwner(), status.getGroup()).build();
    }
    return Acls.status(session, forRead(path));
  }

  @Override
  public void setAcl(Path path, List<AclEntry> entries) throws IOException {
    Acls.change(session, forChange(path), Acls.Action.SET, entries);
  }

  @Override
  public void modifyAclEntries(Path path, List<AclEntry> entries) throws IOException {
    Acls.change(session, forChange(path), Acls.Action.MODIFY, entries);
  }

  @Override
  public void removeAclEntries(Path path, List<AclEntry> entries) throws IOException {
    Acls.change(session, forChange(path), Acls.Action.REMOVE, entries);
  }

  @Override
  public void removeDefaultAcl(Path path) throws IOException {
    Acls.change(session, forChange(path), Acls.Action.REMOVE_DEFAULT, Collections.emptyList());
  }

  @Override
  public void removeAcl(Path path) throws IOException {
    Acls.change(session, forChange(path), Acls.Action.REMOVE_ALL, Collections.emptyList());
  }

  @Override
  public void setXAttr(Path path, String name, byte[] value, EnumSet<XAttrSetFlag> flags) throws IOException {
    byte[] bytes = value == null ? new byte[0] : value;
    session.request("setXattr").add(forChange(path)).add(checkXattrName(name)).add(bytes, bytes.length)
        .add(flags.contains(XAttrSetFlag.CREATE)).add(flags.contains(XAttrSetFlag.REPLACE)).call();
  }

  @Override
  public void removeXAttr(Path path, String name) throws IOException {
    session.request("removeXattr").add(forChange(path)).add(checkXattrName(name)).call();
  }

  @Override
  public byte[] getXAttr(Path path, String name) throws IOException {
    return getXAttrs(path, Collections.singletonList(name)).get(name);
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path) throws IOException {
    Map<String, byte[]> attributes = new TreeMap<>();
    if (operations.isPending(resolve(path))) {
      return attributes;
    }
    Response response = session.request("xattrs").add(forRead(path)).call();
    while (response.hasMore()) {
      attributes.put(response.text(), response.bytes());
    }
    return attributes;
  }

  @Override
  public Map<String, byte[]> getXAttrs(Path path, List<String> names) throws IOException {
    Map<String, byte[]> attributes = getXAttrs(path);
    if (!attributes.keySet().containsAll(names)) {
      throw new IOException(path + " lacks at least one of the attributes " + names);
    }
    attributes.keySet().retainAll(names);
    return attributes;
  }

  @Override
  public List<String> listXAttrs(Path path) throws IOException {
    return new ArrayList<>(getXAttrs(path).keySet());
  }

  @Override
  public void close() throws IOException {
    try {
      super.close();
    } finally {
      if (open.getAndSet(false)) {
        operations.publishFlushed();
        session.release(this);
      }
    }
  }

  private FSDataOutputStream createOrAppend(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      boolean createParents, long blockSize) throws IOException {
    if (flags.contains(CreateFlag.APPEND)) {
      CreateFlag.validate(flags);
      try {
        return append(path);
      } catch (FileNotFoundException e) {
        if (!flags.contains(CreateFlag.CREATE)) {
          throw e;
        }
      }
    }
    return createExactly(path, permission, flags.contains(CreateFlag.OVERWRITE), createParents, blockSize);
  }

  private FSDataOutputStream createExactly(Path path, FsPermission permission, boolean overwrite,
      boolean createParents, long blockSize) throws IOException {
    OpenFile file = operations.create(forWrite(path), permission, overwrite, createParents, blockSize);
    return new FSDataOutputStream(new GooseOutputStream(file), statistics);
  }

  private static String checkXattrName(String name) {
    if (name.indexOf('.') < 1) {
      throw new IllegalArgumentException("the attribute name " + name + " needs a prefix such as \"user.\"");
    }
    return name;
  }

  private String forRead(Path path) throws IOException {
    statistics.incrementReadOps(1);
    return resolve(path);
  }

  private String forWrite(Path path) throws IOException {
    statistics.incrementWriteOps(1);
    return resolve(path);
  }

  /** Resolves a path whose attributes are about to change. */
  private String forChange(Path path) throws IOException {
    String resolved = forWrite(path);
    operations.prepareChange(resolved);
    return resolved;
  }

  private String resolve(Path path) throws IOException {
    if (!open.get()) {
      throw new IOException("the file system " + uri + " is closed");
    }
    String absolute = makeQualified(path).toUri().getPath();
    return absolute.isEmpty() ? "/" : absolute;
  }
}
