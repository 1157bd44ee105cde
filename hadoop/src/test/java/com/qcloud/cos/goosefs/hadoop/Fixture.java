package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;

import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import java.util.Random;
import java.util.concurrent.Callable;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;
import org.junit.After;
import org.junit.Before;
import org.junit.Rule;
import org.junit.rules.TestName;
import org.junit.rules.Timeout;

/** Connects to the cluster that the Python test started, and gives each test its own directory. */
public abstract class Fixture {
  static final URI URI_OF_CLUSTER = URI.create(System.getProperty("test.uri"));
  static final String DIRECTORY = System.getProperty("test.directory", "/test");
  static final int MIB = 1 << 20;

  private static final BufferedReader REPLIES =
      new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));

  @Rule public final TestName name = new TestName();
  @Rule public final Timeout timeout = Timeout.seconds(240);

  final Configuration conf = new Configuration();
  org.apache.hadoop.fs.FileSystem fs;

  @Before
  public void connect() throws IOException {
    fs = FileSystem.newInstance(URI_OF_CLUSTER, conf);
  }

  @After
  public void disconnect() throws IOException {
    fs.close();
  }

  Path path(String child) {
    return fs.makeQualified(new Path(DIRECTORY + "/" + name.getMethodName() + "/" + child));
  }

  Path write(String child, byte[] data) throws IOException {
    try (OutputStream out = fs.create(path(child), true, 4096, (short) 1, 4 * MIB)) {
      out.write(data);
    }
    return path(child);
  }

  byte[] read(Path path) throws IOException {
    return drain(fs.open(path));
  }

  static byte[] drain(InputStream in) throws IOException {
    ByteArrayOutputStream out = new ByteArrayOutputStream();
    org.apache.hadoop.io.IOUtils.copyBytes(in, out, 4096, true);
    return out.toByteArray();
  }

  static byte[] data(int length) {
    byte[] data = new byte[length];
    new Random(length).nextBytes(data);
    return data;
  }

  /** Makes the Python test perform one of its actions, and waits for it. */
  static void perform(String action) throws IOException {
    System.out.println("\nperform " + action);
    assertEquals("done", REPLIES.readLine());
  }

  /** Polls until the condition holds or the test times out. */
  static void eventually(Callable<Boolean> condition) throws Exception {
    while (!condition.call()) {
      TimeUnit.MILLISECONDS.sleep(20);
    }
  }
}
