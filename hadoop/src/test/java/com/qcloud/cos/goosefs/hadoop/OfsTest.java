package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import com.qcloud.chdfs.fs.CHDFSHadoopFileSystemAdapter;
import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.Callable;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.StorageStatistics;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Before;
import org.junit.Test;

/** Accelerates ofs:// with a stand-in connector over the cluster's root store, and no other connector. */
public class OfsTest extends Fixture {
  private static final URI OFS = URI.create("ofs://mount-point/");

  @Before
  @Override
  public void connect() throws IOException {
    conf.set("fs.ofs.impl", CHDFSHadoopFileSystem.class.getName());
    conf.set("fs.AbstractFileSystem.ofs.impl", CHDFSDelegateFS.class.getName());
    conf.set("goosefs.master.rpc.addresses", URI_OF_CLUSTER.getAuthority());
    conf.setIfUnset(Settings.PREFIX + "aliases", OFS + "=/");
    conf.setIfUnset(Settings.PREFIX + "timeout", "1min");
    fs = FileSystem.newInstance(OFS, conf);
  }

  @Test
  public void readsAreCachedAndNeverStale() throws Exception {
    for (byte[] data : Arrays.asList(data(1000), Arrays.copyOf(data(2000), 1000), data(10))) {
      Path file = write("file", data);
      assertEquals(data.length, counted(Counter.FETCHED, data, fs.open(file)));
      perform("await_location " + file.toUri().getPath());
      assertEquals(data.length, counted(Counter.CACHED, data, FileContext.getFileContext(OFS, conf).open(file)));
    }
  }

  @Test
  public void aCachedFooterDoesNotMakeTheWholeFileCountAsCached() throws Exception {
    byte[] data = data(4 * MIB);
    Path file = write("file", data);
    try (FSDataInputStream in = fs.open(file)) {
      in.readFully(data.length - 8, new byte[8]);
    }
    perform("await_location " + file.toUri().getPath());
    assertTrue(counted(Counter.FETCHED, data, fs.open(file)) >= 3 * MIB);
  }

  @Test
  public void aChangeReachesGfsReaders() throws Exception {
    read(write("first", data(1)));
    Path directory = Path.getPathWithoutSchemeAndAuthority(path(""));
    try (org.apache.hadoop.fs.FileSystem gfs = FileSystem.newInstance(URI_OF_CLUSTER, conf)) {
      assertEquals(1, gfs.listStatus(directory).length);
      write("second", data(1));
      assertEquals(2, gfs.listStatus(directory).length);
    }
  }

  @Test
  public void anExclusiveNamespaceIsProtectedAsSoonAsItExists() throws IOException {
    conf.set(Settings.EXCLUSIVE_NAMESPACES, "late");
    conf.set(Settings.PREFIX + "aliases", path("parent/table") + "=/late");
    disconnect();
    connect();
    write("parent/other", data(1));
    perform("create_namespace late");
    Path file = write("parent/table/file", data(10));
    assertEquals(10, counted(Counter.CACHED, data(10), fs.open(file)));
    assertThrows(IOException.class, () -> fs.delete(path("parent"), true));
    assertThrows(IOException.class, () -> fs.rename(path("parent"), path("moved")));
  }

  @Test
  public void aDenialDoesNotFallBack() throws Exception {
    Path file = write("file", data(10));
    read(file);
    try (org.apache.hadoop.fs.FileSystem gfs = FileSystem.newInstance(URI_OF_CLUSTER, conf);
        org.apache.hadoop.fs.FileSystem other = FileSystem.newInstance(OFS, conf, "guest")) {
      gfs.setPermission(Path.getPathWithoutSchemeAndAuthority(file), new FsPermission("600"));
      assertThrows(AccessControlException.class, () -> drain(other.open(file)));
    }
  }

  @Test
  public void aChangeDuringAFallbackFailsTheRead() throws Exception {
    conf.set(Settings.PREFIX + "read.timeout", "200ms");
    conf.set(Settings.PREFIX + "retry.interval", "1h");
    disconnect();
    connect();
    Path file = write("file", data(MIB));
    InputStream unchanged = fs.open(file);
    InputStream changed = fs.open(file);
    perform("pause");
    try {
      assertEquals(MIB, counted(Counter.FALLBACK, data(MIB), unchanged));
      assertEquals(data(MIB)[0], (byte) changed.read());
      write("file", data(MIB + 1));
      assertThrows(VersionMismatchException.class, () -> drain(changed));
    } finally {
      perform("resume");
    }
  }

  @Test
  public void closedUsersLeaveFewThreadsAndDescriptors() throws Exception {
    Path file = write("file", data(10));
    read(file);
    int threads = Thread.activeCount();
    int descriptors = descriptors();
    for (int user = 0; user < 100; user++) {
      try (org.apache.hadoop.fs.FileSystem other = FileSystem.newInstance(OFS, conf, "user" + user)) {
        assertArrayEquals(data(10), drain(other.open(file)));
      }
    }
    eventually(() -> Thread.activeCount() < threads + 10 && descriptors() < descriptors + 50);
    assertEquals(10, counted(Counter.CACHED, data(10), fs.open(file)));
  }

  @Test
  public void fileContextClosesEachConnectorAfterItsStreams() throws Exception {
    Path file = write("file", data(10));
    FileContext context = FileContext.getFileContext(conf);
    Set<Integer> before = new HashSet<>(CHDFSHadoopFileSystemAdapter.OPEN);
    InputStream in = context.open(file);
    Set<Integer> reading = openSince(before);
    assertEquals(1, reading.size());
    for (int call = 0; call < 20; call++) {
      assertEquals(10, context.getFileStatus(file).getLen());
    }
    eventually(() -> afterCollection(() -> openSince(before).equals(reading)));
    assertArrayEquals(data(10), drain(in));
    in = null;
    eventually(() -> afterCollection(() -> openSince(before).isEmpty()));
  }

  private static Set<Integer> openSince(Set<Integer> before) {
    Set<Integer> open = new HashSet<>(CHDFSHadoopFileSystemAdapter.OPEN);
    open.removeAll(before);
    return open;
  }

  private static boolean afterCollection(Callable<Boolean> condition) throws Exception {
    System.gc();
    return condition.call();
  }

  private static int descriptors() {
    return new File("/proc/self/fd").list().length;
  }

  private static long counted(Counter counter, byte[] expected, InputStream in) throws IOException {
    StorageStatistics statistics = FileSystem.getGlobalStorageStatistics().get("goosefs");
    long before = statistics.getLong(counter.statistic);
    assertArrayEquals(expected, drain(in));
    return statistics.getLong(counter.statistic) - before;
  }
}
