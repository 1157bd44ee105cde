package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.URI;
import java.util.Collection;
import java.util.EnumSet;
import java.util.concurrent.CompletableFuture;
import java.util.regex.Pattern;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FSDataOutputStreamBuilder;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileUtil;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathFilter;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.impl.OpenFileParameters;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.fs.s3a.S3AFileStatus;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.token.DelegationTokenIssuer;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.util.LambdaUtils;
import org.apache.hadoop.util.Progressable;

/** Hadoop's S3 connector with reads from the cache, for {@code fs.s3a.impl}. S3A's committers require a subclass. */
public class S3AFileSystem extends WatchedS3AFileSystem {
  /** Options of openFile that tune a read without changing its result. */
  private static final Pattern TUNING = Pattern.compile(
      "fs\\.option\\.openfile\\.(read\\.policy|buffer\\.size|length|split\\.(start|end))"
          + "|fs\\.s3a\\.(experimental\\.input\\.fadvise|readahead\\.range)");
  /** From Hadoop 3.4 on, S3A keeps the quotes of an ETag. */
  private static final String ETAG_QUOTE = HadoopRelease.has("org.apache.hadoop.fs.s3a.impl.AWSHeaders") ? "\"" : "";
  private static final boolean HAS_COMMITTERS = HadoopRelease.has("org.apache.hadoop.fs.s3a.commit.CommitConstants");

  static {
    HadoopRelease.defineMissingTypes();
  }

  private final Accelerator accelerator = new Accelerator(this, super::getFileStatus, this::statusOf, () -> statistics);

  @Override
  public void initialize(URI uri, Configuration conf) throws IOException {
    super.initialize(uri, conf);
    if (!HadoopRelease.IS_AT_LEAST_3_3) {
      accelerator.takeVersionsFrom(path -> LegacyS3A.statusWithEtag(this, path));
    }
    String legacy = getConf().getTrimmed("fs.s3a.server-side-encryption-algorithm", "");
    if (getConf().getTrimmed("fs.s3a.encryption.algorithm", legacy).matches("(?i)CSE.*|SSE-C")) {
      Log.warnOnce("GooseFS does not accelerate " + getUri() + ", because the client holds its encryption key.");
    } else {
      accelerator.start(conf, endpoint(), Accelerator.Trait.SEEKS_PAST_END);
    }
  }

  @Override
  Accelerator accelerator() {
    return accelerator;
  }

  @Override
  public CompletableFuture<FSDataInputStream> openFileWithOptions(Path path, OpenFileParameters parameters)
      throws IOException {
    if (parameters.getOptions().get("fs.s3a.select.sql") != null
        || !parameters.getMandatoryKeys().stream().allMatch(key -> TUNING.matcher(key).matches())) {
      return super.openFileWithOptions(path, parameters);
    }
    return LambdaUtils.eval(new CompletableFuture<>(),
        () -> accelerator.open(path, parameters.getStatus(), () -> openInStore(path, parameters)));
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
  public RemoteIterator<FileStatus> listStatusIterator(Path path) throws IOException {
    return accelerator.list(path, () -> super.listStatusIterator(path));
  }

  @Override
  public RemoteIterator<LocatedFileStatus> listLocatedStatus(Path path, PathFilter filter) throws IOException {
    return accelerator.list(path, () -> super.listLocatedStatus(path, filter));
  }

  @Override
  public RemoteIterator<LocatedFileStatus> listFiles(Path path, boolean recursive) throws IOException {
    return accelerator.list(path, () -> super.listFiles(path, recursive));
  }

  @Override
  public boolean exists(Path path) throws IOException {
    return accelerator.isKnownFileOr(path, () -> super.exists(path));
  }

  @Override
  @SuppressWarnings("deprecation")
  public boolean isFile(Path path) throws IOException {
    return accelerator.isKnownFileOr(path, () -> super.isFile(path));
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize,
      short replication, long blockSize, Progressable progress) throws IOException {
    if (HAS_COMMITTERS && isMagicCommitPath(path)) {
      accelerator.rejectIfExclusive(path, "the magic committer");
    }
    return accelerator.create(path, permission, overwrite,
        () -> super.create(path, permission, overwrite, bufferSize, replication, blockSize, progress));
  }

  @Override
  public FSDataOutputStream createNonRecursive(Path path, FsPermission permission, EnumSet<CreateFlag> flags,
      int bufferSize, short replication, long blockSize, Progressable progress) throws IOException {
    return accelerator.createNonRecursive(path, permission, flags,
        () -> super.createNonRecursive(path, permission, flags, bufferSize, replication, blockSize, progress));
  }

  /** Replaces or wraps S3A's builder, which does not call {@link #create} in recent releases. */
  @Override
  @SuppressWarnings("rawtypes")
  public FSDataOutputStreamBuilder createFile(Path path) {
    if (!accelerator.isStarted() || !HadoopRelease.IS_AT_LEAST_3_3) {
      return super.createFile(path);
    }
    try {
      return accelerator.writesThroughCache(path)
          ? createDataOutputStreamBuilder(this, path).create().overwrite(true).recursive()
          : new S3ACreateBuilder(this, path, super.createFile(path), accelerator);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    }
  }

  @Override
  public void copyFromLocalFile(boolean deleteSource, boolean overwrite, Path source, Path target) throws IOException {
    if (accelerator.writesThroughCache(target)) {
      FileUtil.copy(getLocal(getConf()), source, this, target, deleteSource, overwrite, getConf());
    } else {
      accelerator.copyInStore(target, () -> {
        super.copyFromLocalFile(deleteSource, overwrite, source, target);
        return true;
      });
    }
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

  /** Returns null if the configuration does not determine the endpoint. It already has the bucket's own options. */
  private String endpoint() {
    String endpoint = getConf().getTrimmed("fs.s3a.endpoint", "");
    if (!endpoint.isEmpty()) {
      return endpoint;
    }
    // Only some releases of the AWS SDK follow these variables.
    if (System.getenv("AWS_ENDPOINT_URL") != null || System.getenv("AWS_ENDPOINT_URL_S3") != null) {
      return null;
    }
    boolean isInChina = getConf().getTrimmed("fs.s3a.endpoint.region", "").startsWith("cn-");
    return isInChina ? "s3.amazonaws.com.cn" : "s3.amazonaws.com";
  }

  private FileStatus statusOf(Path path, Entry entry, Version version) throws IOException {
    String etag = version.hasEtag() ? ETAG_QUOTE + version.etag() + ETAG_QUOTE : null;
    long blockBytes = getDefaultBlockSize(path);
    if (!HadoopRelease.IS_AT_LEAST_3_3) {
      return LegacyS3A.status(entry.length, version.modifiedMs, path, blockBytes, getUsername());
    }
    return new S3AFileStatus(entry.length, version.modifiedMs, path, blockBytes, getUsername(), etag, null);
  }

  @SuppressWarnings("deprecation") // Hadoop 3.3.0 lacks the replacement.
  private FSDataInputStream openInStore(Path path, OpenFileParameters parameters) throws IOException {
    return org.apache.hadoop.fs.impl.FutureIOSupport.awaitFuture(super.openFileWithOptions(path, parameters));
  }
}
