package com.qcloud.cos.goosefs.hadoop;

import static com.qcloud.cos.goosefs.hadoop.OutsideChangesTest.inStore;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.nio.file.Files;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileUtil;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** A client that was served an outdated version does not destroy the current one. */
public class GuardTest extends Fixture {
  private static final byte[] OLD = data(10);
  private static final byte[] CURRENT = data(20);

  @Test
  public void aCopyWithADeleteKeepsTheCurrentVersionUntilItIsRepeated() throws IOException {
    Path file = outdated("in/file");
    assertThrows(VersionMismatchException.class, () -> FileUtil.copy(fs, path("in"), fs, path("out"), true, conf));
    assertArrayEquals(CURRENT, Files.readAllBytes(inStore(file)));

    assertTrue(FileUtil.copy(fs, file, fs, path("out/file"), true, conf));
    assertArrayEquals(CURRENT, read(path("out/file")));
    assertFalse(Files.exists(inStore(file)));
  }

  @Test
  public void anOverwriteIsRefused() throws IOException {
    Path file = outdated("file");
    assertArrayEquals(OLD, read(file));
    assertThrows(VersionMismatchException.class, () -> write("file", OLD));
    assertThrows(FileAlreadyExistsException.class, () -> fs.create(file, false));
    assertArrayEquals(CURRENT, Files.readAllBytes(inStore(file)));
    assertTrue(fs.delete(file.getParent(), true));
  }

  @Test
  public void aRenameOverTheFileIsRefused() throws IOException {
    Path file = outdated("file");
    Path edited = write("edited", read(file));
    assertThrows(VersionMismatchException.class, () -> ((FileSystem) fs).rename(edited, file, Rename.OVERWRITE));
    assertArrayEquals(CURRENT, Files.readAllBytes(inStore(file)));
  }

  @Test
  public void aStreamThatSwitchedToTheCurrentVersionCausesNoRefusal() throws IOException {
    Path file = path("uncached");
    Files.createDirectories(inStore(file).getParent());
    Files.write(inStore(file), new byte[CURRENT.length]);
    assertTrue(fs.exists(file));
    Files.write(inStore(file), CURRENT);
    assertArrayEquals(CURRENT, read(file));
    assertTrue(fs.delete(file, false));
  }

  /** Caches a file, and replaces it in the store. */
  private Path outdated(String child) throws IOException {
    Path file = write(child, OLD);
    fs.listStatus(file.getParent());
    assertArrayEquals(OLD, read(file));
    Files.write(inStore(file), CURRENT);
    return file;
  }
}
