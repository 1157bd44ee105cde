package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.EnumSet;
import java.util.concurrent.CompletableFuture;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Options.ChecksumOpt;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.impl.OpenFileParameters;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.util.Progressable;

/**
 * An accelerated connector for FileContext.
 *
 * <p>FileContext creates an instance for each call outside its default file system, and never closes one. As in
 * Hadoop's own S3A class, the connector is therefore closed once this object is unreachable. Open streams and calls in
 * progress keep it reachable.
 */
public abstract class ConnectorDelegate extends DelegateToFileSystem {
  static {
    HadoopRelease.defineMissingTypes();
  }

  ConnectorDelegate(URI uri, org.apache.hadoop.fs.FileSystem connector, Configuration conf)
      throws IOException, URISyntaxException {
    super(uri, connector, conf, uri.getScheme(), false);
    Reaper.closeAfter(this, connector);
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return Reaper.retainFor(super.open(path, bufferSize), this);
  }

  @Override
  public CompletableFuture<FSDataInputStream> openFileWithOptions(Path path, OpenFileParameters parameters)
      throws IOException {
    return super.openFileWithOptions(path, parameters).thenApply(stream -> Reaper.retainFor(stream, this));
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    return kept(super.getFileStatus(path));
  }

  @Override
  public FileStatus[] listStatus(Path path) throws IOException {
    return kept(super.listStatus(path));
  }

  @Override
  public FSDataOutputStream createInternal(Path path, EnumSet<CreateFlag> flags, FsPermission permission,
      int bufferSize, short replication, long blockSize, Progressable progress, ChecksumOpt checksum,
      boolean createParent) throws IOException {
    return Reaper.retainFor(ConnectorCalls.changing(() -> super.createInternal(
        path, flags, permission, bufferSize, replication, blockSize, progress, checksum, createParent)), this);
  }

  @Override
  public void mkdir(Path path, FsPermission permission, boolean createParent) throws IOException {
    kept(ConnectorCalls.changing(() -> {
      super.mkdir(path, permission, createParent);
      return null;
    }));
  }

  @Override
  public boolean delete(Path path, boolean recursive) throws IOException {
    return kept(super.delete(path, recursive));
  }

  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    kept(ConnectorCalls.changing(() -> {
      super.renameInternal(source, target, overwrite);
      return null;
    }));
  }

  /** Keeps this object reachable until a call has produced its result. Java 8 has no reachabilityFence. */
  private synchronized <T> T kept(T result) {
    return result;
  }
}
