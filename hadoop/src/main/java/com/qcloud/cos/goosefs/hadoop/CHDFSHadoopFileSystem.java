package com.qcloud.cos.goosefs.hadoop;

import com.qcloud.chdfs.fs.CHDFSHadoopFileSystemAdapter;
import java.io.IOException;
import java.net.URI;
import java.util.Collection;
import java.util.EnumSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.token.DelegationTokenIssuer;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.util.Progressable;

/** Tencent's CHDFS connector with reads from the cache, for {@code fs.ofs.impl}. */
public class CHDFSHadoopFileSystem extends CHDFSHadoopFileSystemAdapter {
  static {
    HadoopRelease.defineMissingTypes();
  }

  private final Accelerator accelerator =
      new Accelerator(this, super::getFileStatus, (path, entry, version) -> entry.toStatus(path), () -> statistics);

  @Override
  public void initialize(URI uri, Configuration conf) throws IOException {
    super.initialize(uri, conf);
    accelerator.start(conf, null, Accelerator.Trait.AUTHORIZES_AT_OPEN);
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return accelerator.open(path, null, () -> super.open(path, bufferSize));
  }

  @Override
  public BlockLocation[] getFileBlockLocations(FileStatus file, long start, long length) throws IOException {
    return accelerator.locate(file, start, length, super.getFileBlockLocations(file, start, length));
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return accelerator.getFileStatus(path);
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    return accelerator.listStatus(path, () -> super.listStatus(path));
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize,
      short replication, long blockSize, Progressable progress) throws IOException {
    return accelerator.create(path, permission, overwrite,
        () -> super.create(path, permission, overwrite, bufferSize, replication, blockSize, progress));
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress) throws IOException {
    return accelerator.createNonRecursive(path, permission, flags,
        () -> super.createNonRecursive(path, permission, flags, bufferSize, replication, blockSize, progress));
  }

  @Override
  public FSDataOutputStream append(Path path, int bufferSize, Progressable progress) throws IOException {
    return accelerator.append(path, () -> super.append(path, bufferSize, progress));
  }

  @Override
  public boolean truncate(Path path, long length) throws IOException {
    return accelerator.truncate(path, () -> super.truncate(path, length));
  }

  @Override
  public void concat(Path target, Path[] sources) throws IOException {
    accelerator.concat(target, sources, () -> {
      super.concat(target, sources);
      return true;
    });
  }

  @Override
  public boolean mkdirs(Path path, FsPermission permission) throws IOException {
    return accelerator.mkdirs(path, permission, () -> super.mkdirs(path, permission));
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    return accelerator.delete(path, recursive, () -> super.delete(path, recursive));
  }

  @Override
  public boolean rename(Path source, Path target) throws IOException {
    return accelerator.rename(source, target, () -> super.rename(source, target));
  }

  /** The inherited method probes both paths first. */
  @Override
  @SuppressWarnings("deprecation")
  protected void rename(Path source, Path target, Rename... options) throws IOException {
    ConnectorCalls.changing(() -> {
      super.rename(source, target, options);
      return null;
    });
  }

  @Override
  public boolean createNewFile(Path path) throws IOException {
    return ConnectorCalls.changing(() -> super.createNewFile(path));
  }

  @Override
  public Path getTrashRoot(Path path) {
    return accelerator.trashRoot(path, super.getTrashRoot(path));
  }

  @Override
  public Collection<FileStatus> getTrashRoots(boolean allUsers) {
    return accelerator.trashRoots(allUsers, super.getTrashRoots(allUsers));
  }

  @Override
  public DelegationTokenIssuer[] getAdditionalTokenIssuers() throws IOException {
    return accelerator.tokenIssuers(super.getAdditionalTokenIssuers());
  }

  @Override
  public Token<?>[] addDelegationTokens(String renewer, Credentials credentials) throws IOException {
    return accelerator.addToken(super.addDelegationTokens(renewer, credentials), renewer, credentials);
  }

  @Override
  public void close() throws IOException {
    try {
      super.close();
    } finally {
      accelerator.close();
    }
  }
}
