package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.io.OutputStream;
import java.util.Arrays;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileAlreadyExistsException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Test;

/** A client sees and can change the files that it is writing. */
public class OpenFilesTest extends Fixture {
  @Test
  public void onlyTheWriterSeesAnOpenFileAndItsParents() throws Exception {
    write("closed", data(1));
    try (OutputStream out = fs.create(path("new/file")); org.apache.hadoop.fs.FileSystem other = guest()) {
      out.write(data(10));
      assertTrue(fs.getFileStatus(path("new/file")).isFile());
      assertTrue(fs.getFileStatus(path("new")).isDirectory());
      assertEquals("[closed, new]", names(""));
      assertEquals("[file]", names("new"));
      assertEquals(1, fs.getContentSummary(path("new")).getFileCount());
      assertTrue(fs.getXAttrs(path("new/file")).isEmpty());
      assertTrue(assertThrows(IOException.class, () -> read(path("new/file"))).getMessage().contains("being written"));
      assertFalse(other.exists(path("new")));
    }
    assertEquals("[file]", names("new"));
  }

  @Test
  public void anOpenFileOccupiesItsName() throws IOException {
    Path other = write("other", data(1));
    try (OutputStream out = fs.create(path("new/file"))) {
      out.write(data(10));
      assertThrows(FileAlreadyExistsException.class, () -> fs.create(path("new/file"), false));
      assertThrows(FileAlreadyExistsException.class, () -> fs.create(path("new")));
      assertThrows(FileAlreadyExistsException.class, () -> fs.mkdirs(path("new/file")));
      assertThrows(ParentNotDirectoryException.class, () -> fs.create(path("new/file/below")));
      assertThrows(PathIsNotEmptyDirectoryException.class, () -> fs.delete(path("new"), false));
      assertFalse(fs.rename(other, path("new/file")));
      assertTrue(fs.rename(other, path("new")));
    }
    assertEquals("[file, other]", names("new"));
  }

  @Test
  public void attributesOfAnOpenFileOutlastItsClose() throws IOException {
    byte[] data = data(3 * MIB + 5);
    for (int before : new int[] {0, 10, 2 * MIB, data.length}) {
      Path file = path("file" + before);
      try (OutputStream out = fs.create(file)) {
        out.write(data, 0, before);
        fs.setPermission(file, new FsPermission("660"));
        fs.setXAttr(file, "user.a", data(3));
        fs.setOwner(file, "guest", "staff");
        assertEquals(new FsPermission("660"), fs.getFileStatus(file).getPermission());
        out.write(data, before, data.length - before);
      }
      FileStatus status = fs.getFileStatus(file);
      assertEquals("rw-rw---- guest staff", status.getPermission() + " " + status.getOwner() + " " + status.getGroup());
      assertArrayEquals(data(3), fs.getXAttr(file, "user.a"));
      assertArrayEquals(data, read(file));
    }
  }

  @Test
  public void anOrdinaryUserFinishesAFileThatItMadeReadOnly() throws Exception {
    FileSystem.mkdirs(fs, path(""), new FsPermission("777"));
    try (org.apache.hadoop.fs.FileSystem guest = guest()) {
      guest.create(path("old")).close();
      for (Path file : Arrays.asList(path("new"), path("old"))) {
        try (OutputStream out = FileSystem.create(guest, file, new FsPermission("400"))) {
          assertThrows(AccessControlException.class, () -> guest.setOwner(file, "other", null));
          out.write(data(MIB));
        }
        assertEquals(new FsPermission("400"), fs.getFileStatus(file).getPermission());
        assertArrayEquals(data(MIB), read(file));
      }
    }
  }

  @Test
  public void anOpenFileFollowsRenames() throws IOException {
    byte[] data = data(2 * MIB);
    try (FSDataOutputStream out = fs.create(path("logs/current"))) {
      out.write(data, 0, MIB);
      assertTrue(fs.rename(path("logs/current"), path("logs/rotated")));
      write("logs/current", data(10));
      out.write(data, MIB, MIB / 2);
      assertTrue(fs.rename(path("logs"), path("archive")));
      out.write(data, MIB + MIB / 2, MIB / 2);
    }
    assertEquals("[archive]", names(""));
    assertArrayEquals(data, read(path("archive/rotated")));
    assertArrayEquals(data(10), read(path("archive/current")));
  }

  @Test
  public void aDeletedOpenFileDoesNotReturn() throws IOException {
    for (String deleted : new String[] {"new/file", "new"}) {
      OutputStream out = fs.create(path("new/file"));
      out.write(data(10));
      assertTrue(fs.delete(path(deleted), true));
      assertTrue(assertThrows(IOException.class, out::close).getMessage().contains("deleted"));
      assertFalse(fs.exists(path("new/file")));
    }
  }

  private org.apache.hadoop.fs.FileSystem guest() throws Exception {
    return FileSystem.newInstance(URI_OF_CLUSTER, new Configuration(), "guest");
  }

  private String names(String directory) throws IOException {
    FileStatus[] entries = fs.listStatus(path(directory));
    return Arrays.toString(Arrays.stream(entries).map(entry -> entry.getPath().getName()).sorted().toArray());
  }
}
