package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.junit.Test;

/** Makes the calls whose store requests the Python test counts. */
public class RequestsTest extends Fixture {
  @Test
  public void taskCommit() throws IOException {
    write("attempt/part", data(1));
    assertTrue(fs.rename(path("attempt"), path("task")));
  }
}
