package com.qcloud.cos.goosefs.hadoop;

import static java.nio.charset.StandardCharsets.UTF_8;
import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.util.EnumSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Test;

/** Appends, and flushes, which publish an open file by appending to it. */
public class AppendTest extends Fixture {
  @Test
  public void concurrentAppendsFollowEachOther() throws IOException {
    Path file = write("file", "old ".getBytes(UTF_8));
    try (FSDataOutputStream second = fs.append(file); FSDataOutputStream first = fs.append(file)) {
      assertEquals(4, first.getPos());
      // Long enough for its upload to begin before the other commit.
      second.write(new byte[5 * MIB]);
      first.writeBytes("first");
      assertEquals("old ", text(file));
    }
    assertEquals(9 + 5 * MIB, read(file).length);
    assertTrue(text(file).startsWith("old first\0"));
  }

  @Test
  public void anAppendNeedsAWritableFile() throws Exception {
    Path file = write("file", data(1));
    assertThrows(FileNotFoundException.class, () -> fs.append(path("")));
    assertThrows(FileNotFoundException.class, () -> fs.append(path("file/below")));
    try (org.apache.hadoop.fs.FileSystem guest = FileSystem.newInstance(URI_OF_CLUSTER, conf, "guest")) {
      assertThrows(AccessControlException.class, () -> guest.append(file));
    }
  }

  @Test
  public void callersOfTheReleasedSignaturesNeedNoThrowsClause() {
    FileSystem gfs = (FileSystem) fs;
    Runnable append = () -> gfs.append(path("missing"), 4096, null);
    Runnable truncate = () -> gfs.truncate(path("missing"), 0);
    assertThrows(FileNotFoundException.class, append::run);
    assertThrows(UnsupportedOperationException.class, truncate::run);
  }

  @Test
  public void anotherUsersAppendKeepsTheAttributes() throws Exception {
    Path file = write("file", "a".getBytes(UTF_8));
    fs.setOwner(file, "ann", "staff");
    fs.setPermission(file, new FsPermission("606"));
    fs.setXAttr(file, "user.note", data(3));
    try (org.apache.hadoop.fs.FileSystem guest = FileSystem.newInstance(URI_OF_CLUSTER, conf, "guest");
        FSDataOutputStream out = guest.append(file)) {
      out.writeBytes("b");
    }
    assertEquals("ab", text(file));
    assertEquals("ann", fs.getFileStatus(file).getOwner());
    assertEquals(new FsPermission("606"), fs.getFileStatus(file).getPermission());
    assertArrayEquals(data(3), fs.getXAttr(file, "user.note"));
  }

  @Test
  public void anAppendKeepsAnotherProgramsObject() throws IOException {
    Path file = write("file", data(1));
    Files.write(OutsideChangesTest.inStore(file), "before ".getBytes(UTF_8));
    try (FSDataOutputStream out = fs.append(file)) {
      out.writeBytes("ours");
    }
    assertEquals("before ours", text(file));
    FSDataOutputStream out = fs.append(file);
    out.writeBytes("lost");
    Files.write(OutsideChangesTest.inStore(file), "during".getBytes(UTF_8));
    assertThrows(VersionMismatchException.class, out::close);
    assertEquals("during", text(file));
  }

  @Test
  public void aStreamFollowsAnotherClientsRenameButNotItsDelete() throws IOException {
    try (org.apache.hadoop.fs.FileSystem writer = withInterval("1h")) {
      try (FSDataOutputStream out = writer.append(write("log", data(0)))) {
        out.writeBytes("line");
        assertTrue(fs.rename(path("log"), path("rotated")));
        write("log", data(0));
      }
      assertEquals("line", text(path("rotated")));
      assertEquals("", text(path("log")));
      FSDataOutputStream out = writer.append(path("rotated"));
      out.writeBytes("line");
      assertTrue(fs.delete(path("rotated"), false));
      assertThrows(FileNotFoundException.class, out::close);
      assertFalse(fs.exists(path("rotated")));
    }
  }

  @Test
  public void fileContextCreatesOrAppends() throws IOException {
    conf.set("fs.AbstractFileSystem.gfs.impl", GooseFileSystem.class.getName());
    FileContext context = FileContext.getFileContext(URI_OF_CLUSTER, conf);
    fs.mkdirs(path(""));
    assertThrows(FileNotFoundException.class, () -> context.create(path("file"), EnumSet.of(CreateFlag.APPEND)));
    for (String part : new String[] {"a", "b"}) {
      try (FSDataOutputStream out = context.create(path("file"), EnumSet.of(CreateFlag.CREATE, CreateFlag.APPEND))) {
        out.writeBytes(part);
      }
    }
    assertEquals("ab", text(path("file")));
  }

  @Test
  public void flushedDataAppearsWithoutAnotherCall() throws Exception {
    Path file = path("log");
    try (org.apache.hadoop.fs.FileSystem writer = withInterval("50ms"); FSDataOutputStream out = writer.create(file)) {
      assertTrue(out.hasCapability("fs.gfs.capability.flush.deferred"));
      assertFalse(out.hasCapability("hflush") || out.hasCapability("hsync"));
      out.writeBytes("a");
      out.hflush();
      eventually(() -> fs.exists(file));
      assertEquals("a", text(file));
      out.writeBytes("b");
      out.hsync();
      eventually(() -> fs.listStatus(path(""))[0].getLen() == 2);
      assertEquals("ab", text(file));
      out.writeBytes("c");
    }
    assertEquals("abc", text(file));
  }

  @Test
  public void closingTheFileSystemPublishesOnlyFlushedFiles() throws IOException {
    write("synced", data(1));
    write("replaced", data(1));
    Files.write(OutsideChangesTest.inStore(path("unknown")), data(1));
    try (org.apache.hadoop.fs.FileSystem writer = withInterval("1h")) {
      for (String child : new String[] {"new", "synced", "replaced", "unknown"}) {
        FSDataOutputStream out = writer.create(path(child));
        out.writeBytes("flushed");
        out.hflush();
        if ("synced".equals(child)) {
          out.hsync();
        }
      }
      writer.create(path("unflushed")).write(data(MIB));
      withInterval("1h").close();
      assertFalse(fs.exists(path("new")));
    }
    assertEquals("flushed", text(path("new")));
    assertEquals("flushed", text(path("synced")));
    assertArrayEquals(data(1), read(path("replaced")));
    assertArrayEquals(data(1), read(path("unknown")));
    assertFalse(fs.exists(path("unflushed")));
  }

  @Test
  public void anOrdinaryUserFinishesAFileThatItCannotRead() throws Exception {
    FileSystem.mkdirs(fs, path(""), new FsPermission("777"));
    conf.set("goosefs.user.file.writetype.default", "MUST_CACHE");
    byte[] data = data(2 * MIB);
    try (org.apache.hadoop.fs.FileSystem guest = FileSystem.newInstance(URI_OF_CLUSTER, conf, "guest");
        OutputStream out = guest.create(path("file"))) {
      out.write(data, 0, MIB);
      guest.setPermission(path("file"), new FsPermission("000"));
      out.write(data, MIB, MIB);
    }
    assertEquals(new FsPermission("000"), fs.getFileStatus(path("file")).getPermission());
    assertArrayEquals(data, read(path("file")));
  }

  @Test
  public void theShellAppendsAndRefusesInOneSentence() throws Exception {
    String local = OutsideChangesTest.inStore(write("part", "ab".getBytes(UTF_8))).toString();
    String file = path("file").toString();
    shell(0, "-appendToFile", local, file);
    shell(0, "-appendToFile", local, file);
    assertEquals("abab", text(path("file")));
    assertEquals("truncate: GooseFS does not support truncate; write a new file instead\n",
        shell(1, "-truncate", "1", file));
    assertEquals("createSnapshot: GooseFS does not support snapshots; copy the directory instead\n",
        shell(1, "-createSnapshot", path("").toString()));
  }

  /** Runs {@code hadoop fs}, checks its exit status, and returns its error output. */
  private String shell(int status, String... arguments) throws Exception {
    PrintStream original = System.err;
    ByteArrayOutputStream errors = new ByteArrayOutputStream();
    System.setErr(new PrintStream(errors, true));
    try {
      int actual = new FsShell(conf).run(arguments);
      assertEquals(errors.toString(), status, actual);
    } finally {
      System.setErr(original);
    }
    return errors.toString();
  }

  /** Returns a client that shares no session with {@code fs}. */
  private static org.apache.hadoop.fs.FileSystem withInterval(String interval) throws IOException {
    Configuration own = new Configuration();
    own.set("goosefs.fuse.commit.interval", interval);
    return FileSystem.newInstance(URI_OF_CLUSTER, own);
  }

  private String text(Path file) throws IOException {
    return new String(read(file), UTF_8);
  }
}
