package com.qcloud.chdfs.fs;

import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.RawLocalFileSystem;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.util.Progressable;

/** Stands in for Tencent's CHDFS connector, which downloads its implementation from the service. */
public class CHDFSHadoopFileSystemAdapter extends org.apache.hadoop.fs.FilterFileSystem {
  /** The serial numbers of the instances that have not been closed. */
  public static final Set<Integer> OPEN = ConcurrentHashMap.newKeySet();
  private static final AtomicInteger INSTANCES = new AtomicInteger();

  private final int serial = INSTANCES.incrementAndGet();
  private URI uri;

  public CHDFSHadoopFileSystemAdapter() {
    super(new RawLocalFileSystem());
  }

  @Override
  public void initialize(URI name, Configuration conf) throws IOException {
    uri = name;
    super.initialize(name, conf);
    OPEN.add(serial);
  }

  @Override
  public void close() throws IOException {
    OPEN.remove(serial);
    super.close();
  }

  @Override
  public URI getUri() {
    return uri;
  }

  @Override
  public Path makeQualified(Path path) {
    return path.makeQualified(uri, new Path("/"));
  }

  @Override
  public FileStatus getFileStatus(Path path) throws IOException {
    FileStatus status = fs.getFileStatus(local(path));
    long modifiedMs = Files.getLastModifiedTime(Paths.get(status.getPath().toUri())).toMillis();
    return new FileStatus(status.getLen(), status.isDirectory(), 1, status.getBlockSize(), modifiedMs, path);
  }

  @Override
  public FSDataInputStream open(Path path, int bufferSize) throws IOException {
    return fs.open(local(path), bufferSize);
  }

  @Override
  public FSDataOutputStream create(Path path, FsPermission permission, boolean overwrite, int bufferSize,
      short replication, long blockSize, Progressable progress) throws IOException {
    return fs.create(local(path), overwrite);
  }

  private static Path local(Path path) {
    return new Path(System.getProperty("test.store") + path.toUri().getPath());
  }
}
