package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.OutputStream;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.security.PrivilegedExceptionAction;
import java.util.UUID;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.function.ThrowingRunnable;
import org.junit.rules.Timeout;

/** Opens gfs:// and an accelerated store as any user, on a cluster that requires TLS. */
public abstract class SecuredFixture {
  static final String CA_FILE = "goosefs.security.tls.ca.file";
  private static final URI OFS = URI.create("ofs://mount-point/");
  private static final byte[] DATA = Fixture.data(1000);

  @Rule public final Timeout timeout = Timeout.seconds(240);

  final Configuration conf = new Configuration();

  @Before
  public void configure() {
    conf.set(CA_FILE, System.getProperty("test.ca"));
    conf.set("goosefs.master.rpc.addresses", Fixture.URI_OF_CLUSTER.getAuthority());
    conf.set("fs.ofs.impl", CHDFSHadoopFileSystem.class.getName());
    conf.set(Settings.PREFIX + "aliases", OFS + "=/");
    conf.set(Settings.PREFIX + "timeout", "1min");
    conf.set(Settings.PREFIX + "read.timeout", "1min");
  }

  @After
  public void disconnect() throws IOException {
    FileSystem.closeAll();
  }

  FileSystem gfs(UserGroupInformation user) throws Exception {
    return as(user, () -> FileSystem.newInstance(Fixture.URI_OF_CLUSTER, conf));
  }

  FileSystem accelerated(UserGroupInformation user) throws Exception {
    return as(user, () -> FileSystem.newInstance(OFS, conf));
  }

  static <T> T as(UserGroupInformation user, PrivilegedExceptionAction<T> action) throws Exception {
    return user.doAs(action);
  }

  /** Writes and reads a file, and returns its owner. */
  static String nameOf(FileSystem gfs) throws IOException {
    Path file = newPath();
    try (OutputStream out = gfs.create(file)) {
      out.write(DATA);
    }
    assertArrayEquals(DATA, Fixture.drain(gfs.open(file)));
    return gfs.getFileStatus(file).getOwner();
  }

  /** Reads a file that another program has put in the store, and returns whether it came through the cache. */
  static boolean usesCache(FileSystem accelerated) throws IOException {
    Path file = newPath();
    Files.write(Paths.get(System.getProperty("test.store") + file), DATA);
    long before = Counter.FETCHED.total.sum();
    assertArrayEquals(DATA, Fixture.drain(accelerated.open(file)));
    return Counter.FETCHED.total.sum() > before;
  }

  static Path newPath() {
    return new Path(Fixture.DIRECTORY, UUID.randomUUID().toString());
  }

  static void assertFails(String phrase, ThrowingRunnable action) {
    IOException failure = assertThrows(IOException.class, action);
    assertTrue(failure.toString(), failure.toString().contains(phrase));
  }
}
