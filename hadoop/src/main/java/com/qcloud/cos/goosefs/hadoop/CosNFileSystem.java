package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.util.Arrays;
import java.util.Collection;
import java.util.EnumSet;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CosFileSystem;
import org.apache.hadoop.fs.CosNFileStatus;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.impl.OpenFileParameters;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.DelegationTokenIssuer;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.util.LambdaUtils;
import org.apache.hadoop.util.Progressable;

/** Tencent's COS connector with reads from the cache, for {@code fs.cosn.impl}. */
public class CosNFileSystem extends CosFileSystem {
  static {
    HadoopRelease.defineMissingTypes();
  }

  private final Accelerator accelerator = new Accelerator(this, super::getFileStatus, this::statusOf, () -> statistics);
  private final AtomicBoolean isClosed = new AtomicBoolean();
  /** The connector reports these for every file. */
  private String owner;
  private String group;

  @Override
  public void initialize(URI uri, Configuration conf) throws IOException {
    super.initialize(uri, conf);
    UserGroupInformation user = UserGroupInformation.getCurrentUser();
    owner = user.getShortUserName();
    group = Arrays.stream(user.getGroupNames()).findFirst().orElse(owner);
    if (getConf().getBoolean("fs.cosn.client-side-encryption.enabled", false)
        || "SSE-C".equals(getConf().getTrimmed("fs.cosn.server-side-encryption.algorithm"))) {
      Log.warnOnce("GooseFS does not accelerate " + getUri() + ", because the client holds its encryption key.");
    } else if (mayUseRanger()) {
      accelerator.start(conf, endpoint(), Accelerator.Trait.AUTHORIZES_AT_OPEN);
    } else {
      accelerator.start(conf, endpoint());
    }
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return accelerator.open(path, null, () -> super.open(path, bufferSize));
  }

  @Override
  protected CompletableFuture<FSDataInputStream> openFileWithOptions(Path path, OpenFileParameters parameters)
      throws IOException {
    if (parameters.getStatus() == null || !parameters.getMandatoryKeys().isEmpty()) {
      return super.openFileWithOptions(path, parameters);
    }
    return LambdaUtils.eval(new CompletableFuture<>(),
        () -> accelerator.open(path, parameters.getStatus(), () -> super.open(path, parameters.getBufferSize())));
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
    // Each call of the inherited method drops a reference to a buffer pool that all instances share.
    if (isClosed.getAndSet(true)) {
      return;
    }
    try {
      super.close();
    } finally {
      accelerator.close();
    }
  }

  private String endpoint() {
    String legacy = getConf().getTrimmed("fs.cosn.userinfo.endpoint_suffix", "");
    String suffix = getConf().getTrimmed("fs.cosn.bucket.endpoint_suffix", legacy);
    return suffix.isEmpty() ? "cos.myqcloud.com" : suffix;
  }

  private FileStatus statusOf(Path path, Entry entry, Version version) {
    return new CosNFileStatus(entry.length, false, 1, getDefaultBlockSize(path), version.modifiedMs, 0, null, owner,
        group, path, version.etag());
  }

  private boolean mayUseRanger() {
    try {
      return getStore().getRangerCredentialsClient().isEnableRangerPluginPermissionCheck();
    } catch (LinkageError e) {
      Log.LOG.debug("This release of hadoop-cos does not say whether it uses Ranger", e);
      return true;
    }
  }
}
