package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.apache.hadoop.fs.InvalidRequestException;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathIsNotEmptyDirectoryException;
import org.apache.hadoop.fs.Trash;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Test;

/** Behaviour of gfs:// at the boundaries of namespaces. */
public class NamespacesTest extends Fixture {
  @Test
  public void eachUserHasATrashInEachNamespace() throws Exception {
    perform("create_namespace lake");
    conf.set("fs.trash.interval", "1440");
    fs.setPermission(new Path("/lake"), new FsPermission("777"));
    for (String user : new String[] {"alice", "bob"}) {
      try (org.apache.hadoop.fs.FileSystem own = FileSystem.newInstance(URI_OF_CLUSTER, conf, user)) {
        own.create(new Path("/lake/file")).close();
        Trash trash = new Trash(own, conf);
        assertTrue(trash.moveToTrash(new Path("/lake/file")));
        Path trashed = new Path("/lake/.Trash/" + user + "/Current/lake/file");
        assertTrue(own.exists(trashed));
        assertEquals(1, own.getTrashRoots(false).size());
        trash.expungeImmediately();
        assertFalse(own.exists(trashed));
      }
    }
    assertEquals(2, fs.getTrashRoots(true).stream().filter(it -> it.getPath().toString().contains("/lake/")).count());
    assertEquals(new Path(fs.getHomeDirectory(), ".Trash"), fs.getTrashRoot(new Path("/lakeside/file")));
  }

  @Test
  public void deletingTheRootOfANamespaceEmptiesIt() throws Exception {
    perform("create_namespace sales");
    Path root = new Path("/sales");
    fs.create(new Path(root, "day=1/part-0")).close();
    fs.create(new Path(root, "_SUCCESS")).close();
    assertThrows(PathIsNotEmptyDirectoryException.class, () -> fs.delete(root, false));
    try (org.apache.hadoop.fs.FileSystem guest = FileSystem.newInstance(URI_OF_CLUSTER, conf, "guest")) {
      assertThrows(AccessControlException.class, () -> guest.delete(root, true));
    }
    assertEquals(2, fs.listStatus(root).length);
    assertTrue(fs.delete(root, true));
    assertEquals(0, fs.listStatus(root).length);
    assertTrue(fs.delete(root, false));
    assertTrue(fs.exists(root));
  }

  @Test
  public void impossibleRequestsAreInvalid() throws IOException {
    perform("create_namespace other");
    Path file = write("file", data(1));
    assertThrows(InvalidRequestException.class, () -> fs.rename(file, new Path("/other/file")));
    assertThrows(InvalidRequestException.class, () -> fs.rename(new Path("/other"), new Path("/renamed")));
    assertThrows(InvalidRequestException.class, () -> write(".goosefs-tmp-1", data(1)));
    assertThrows(InvalidRequestException.class, () -> fs.setXAttr(file, "user.a", data(MIB)));
  }

  @Test
  public void theRootOfAllNamespacesIsNeverEmptied() throws IOException {
    Path file = write("file", data(1));
    assertFalse(fs.delete(new Path("/"), true));
    assertArrayEquals(data(1), read(file));
  }
}
