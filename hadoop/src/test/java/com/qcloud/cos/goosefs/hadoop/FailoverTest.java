package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.InputStream;
import java.io.OutputStream;
import org.junit.Test;

/** Runs against a group of three masters. */
public class FailoverTest extends Fixture {
  @Test
  public void openStreamsSurviveTheLossOfTheLeader() throws IOException {
    InputStream in = fs.open(write("before", data(MIB)));
    try (OutputStream out = fs.create(path("during"))) {
      out.write(data(2 * MIB));
      perform("kill_leader");
    }
    assertArrayEquals(data(MIB), drain(in));
    assertTrue(fs.rename(path("during"), path("after")));
    assertArrayEquals(data(2 * MIB), read(path("after")));
  }
}
