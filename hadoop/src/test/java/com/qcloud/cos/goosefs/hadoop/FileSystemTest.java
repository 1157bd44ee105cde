package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.OutputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Collections;
import java.util.EnumSet;
import java.util.Random;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Test;

/** Behaviour of gfs:// that the contract suites do not cover. Uses only APIs of Hadoop 3.3.0. */
public class FileSystemTest extends Fixture {
  @Test
  public void mixedReadsReturnTheFilesBytes() throws IOException {
    byte[] data = data(10 * MIB + 17);
    Random random = new Random(1);
    try (FSDataInputStream in = fs.open(write("file", data))) {
      for (int step = 0; step < 200; step++) {
        if (random.nextInt(4) == 0 || in.available() == 0) {
          in.seek(random.nextInt(data.length));
        }
        int size = 1 + random.nextInt(1 << random.nextInt(22));
        ByteBuffer buffer = random.nextBoolean() ? ByteBuffer.allocate(size + 3) : ByteBuffer.allocateDirect(size + 3);
        buffer.position(3);
        boolean positioned = random.nextInt(4) == 0;
        int start = positioned ? random.nextInt(data.length) : (int) in.getPos();
        int count = positioned ? in.read(start, buffer) : in.read(buffer);
        assertEquals(Math.min(size, data.length - start), count);
        assertEquals(ByteBuffer.wrap(data, start, count), buffer.flip().position(3));
      }
      byte[] whole = new byte[data.length];
      in.readFully(0, whole);
      assertArrayEquals(data, whole);
    }
    BlockLocation[] blocks = fs.getFileBlockLocations(path("file"), 4 * MIB, Long.MAX_VALUE);
    assertEquals(2, blocks.length);
    assertArrayEquals(new String[] {"127.0.0.1"}, blocks[0].getHosts());
  }

  @Test
  public void anOverwriteTakesEffectAtClose() throws IOException {
    Path file = write("file", data(10));
    try (FSDataOutputStream out = fs.create(file)) {
      out.write(data(20));
      out.hflush();
      assertFalse(out.hasCapability("hflush"));
      assertArrayEquals(data(10), read(file));
    }
    assertArrayEquals(data(20), read(file));
  }

  @Test
  public void onlyOneOfTwoExclusiveCreatesWins() throws IOException {
    OutputStream loser = fs.create(path("file"), false);
    write("file", data(5));
    assertThrows(FileAlreadyExistsException.class, loser::close);
    assertArrayEquals(data(5), read(path("file")));
  }

  @Test
  public void appendIsSupportedButTruncateIsNot() throws IOException {
    Path file = write("file", data(10));
    assertTrue(fs.hasPathCapability(file, CommonPathCapabilities.FS_APPEND));
    assertFalse(fs.hasPathCapability(file, CommonPathCapabilities.FS_TRUNCATE));
    fs.append(file).close();
    assertArrayEquals(data(10), read(file));
    assertThrows(UnsupportedOperationException.class, () -> fs.truncate(file, 1));
  }

  @Test
  public void fileContextReplacesOnlyOnRequest() throws IOException {
    conf.set("fs.AbstractFileSystem.gfs.impl", GooseFileSystem.class.getName());
    FileContext context = FileContext.getFileContext(URI_OF_CLUSTER, conf);
    Path target = write("target", data(10));
    try (OutputStream out = context.create(path("source"), EnumSet.of(CreateFlag.CREATE))) {
      out.write(data(20));
    }
    assertThrows(FileAlreadyExistsException.class, () -> context.rename(path("source"), target));
    context.rename(path("source"), target, Rename.OVERWRITE);
    assertArrayEquals(data(20), drain(context.open(target)));
    assertFalse(fs.exists(path("source")));
  }

  @Test
  public void namesStayAsWritten() throws IOException {
    for (String child : new String[] {"k=a%3Ab", "12:30", "a b+c?d#e", "数据😀"}) {
      Path file = write(child, data(1));
      assertEquals(file, fs.listStatus(path(""))[0].getPath());
      assertTrue(fs.delete(file, false));
    }
  }

  @Test
  public void attributesAreStored() throws IOException {
    Path file = write("file", "123456789".getBytes(StandardCharsets.UTF_8));
    assertEquals(0xe3069283, ByteBuffer.wrap(fs.getFileChecksum(file).getBytes()).getInt());
    fs.setTimes(file, 1000, 2000);
    fs.setTimes(file, -1, 3000);
    assertEquals(1000, fs.getFileStatus(file).getModificationTime());
    assertEquals(3000, fs.getFileStatus(file).getAccessTime());
    fs.setXAttr(file, "user.a", data(3));
    assertArrayEquals(data(3), fs.getXAttr(file, "user.a"));
    fs.removeXAttr(file, "user.a");
    assertEquals(Collections.emptyList(), fs.listXAttrs(file));
  }

  @Test
  public void theHadoopUserIsTheGooseFsUser() throws Exception {
    conf.set("goosefs.security.login.username", System.getProperty("user.name"));
    Path file = write("file", data(10));
    try (org.apache.hadoop.fs.FileSystem other = FileSystem.newInstance(URI_OF_CLUSTER, conf, "guest")) {
      assertArrayEquals(data(10), drain(other.open(file)));
      fs.setPermission(file, new FsPermission("600"));
      assertThrows(AccessControlException.class, () -> other.open(file));
      assertThrows(AccessControlException.class, () -> other.delete(file, false));
    }
  }

  @Test
  public void anInvalidSettingIsNamed() {
    conf.set("goosefs.user.block.size.bytes.default", "large");
    String message = assertThrows(IOException.class, this::connect).getMessage();
    assertTrue(message, message.contains("goosefs.user.block.size.bytes.default = \"large\" (Hadoop configuration)"));
  }
}
