package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;

import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.concurrent.FutureTask;
import org.apache.hadoop.fs.Path;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;

/** Other programs write to the store, and the cluster restarts. */
public class OutsideChangesTest extends Fixture {
  @Rule public final TemporaryFolder local = new TemporaryFolder();

  @Test
  public void aMoveDeliversWhatTheStoreHasNow() throws IOException {
    write("in/sub/replaced", data(10));
    fs.listStatus(path("in"));
    fs.listStatus(path("in/sub"));
    java.nio.file.Path stored = inStore(path("in"));
    Files.write(stored.resolve("added"), data(20));
    Files.write(stored.resolve("sub/replaced"), data(30));

    java.nio.file.Path target = local.getRoot().toPath().resolve("out");
    fs.moveToLocalFile(path("in"), new Path(target.toUri()));
    assertArrayEquals(data(20), Files.readAllBytes(target.resolve("added")));
    assertArrayEquals(data(30), Files.readAllBytes(target.resolve("sub/replaced")));
    assertFalse(Files.exists(stored));
  }

  @Test
  public void theLogOfADeltaTableIsListedInTheStore() throws IOException {
    write("_delta_log/0.json", data(10));
    Path last = write("_delta_log/1.json", data(10));
    assertEquals(2, fs.listStatus(last.getParent()).length);
    Files.delete(inStore(last));
    assertEquals(1, fs.listStatus(last.getParent()).length);
  }

  @Test
  public void anOpenStreamWaitsForTheWorkerToRestart() throws Exception {
    conf.set("goosefs.user.master.polling.timeout", "3min");
    Path file = write("file", data(MIB));
    try (org.apache.hadoop.fs.FileSystem patient = FileSystem.newInstance(URI_OF_CLUSTER, conf)) {
      InputStream in = patient.open(file);
      perform("kill");
      FutureTask<byte[]> read = new FutureTask<>(() -> drain(in));
      new Thread(read).start();
      perform("start");
      assertArrayEquals(data(MIB), read.get());
    }
  }

  static java.nio.file.Path inStore(Path path) {
    return Paths.get(System.getProperty("test.store"), path.toUri().getPath());
  }
}
