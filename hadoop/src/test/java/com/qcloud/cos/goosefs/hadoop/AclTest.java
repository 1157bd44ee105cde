package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.io.PrintStream;
import java.security.PrivilegedExceptionAction;
import java.util.Collections;
import java.util.EnumSet;
import java.util.List;
import org.apache.hadoop.fs.CommonPathCapabilities;
import org.apache.hadoop.fs.CreateFlag;
import org.apache.hadoop.fs.FileContext;
import org.apache.hadoop.fs.FsShell;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclEntryType;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.Test;

/** ACLs and the rights of new entries. {@link HdfsComparisonTest} checks the rules against HDFS. */
public class AclTest extends Fixture {
  @Test
  public void newEntriesTakeTheGroupOfTheirDirectory() throws IOException {
    fs.mkdirs(path("table"));
    fs.setOwner(path("table"), "hive", "analysts");
    write("table/day=1/part", data(1));
    fs.mkdirs(path("table/day=2/hour=0"));
    for (String child : new String[] {"day=1", "day=1/part", "day=2", "day=2/hour=0"}) {
      assertEquals(child, "analysts", fs.getFileStatus(path("table/" + child)).getGroup());
    }
  }

  @Test
  public void defaultAclReplacesTheUmask() throws IOException {
    conf.set(FsPermission.UMASK_LABEL, "077");
    fs.mkdirs(path("team"));
    assertEquals(0600, mode(write("team/before", data(1))));
    fs.modifyAclEntries(path("team"), entries("default:user:bob:rwx"));
    assertEquals(0660, mode(write("team/parent/after", data(1))));
    assertEquals(0770, mode(path("team/parent")));
    context().create(path("team/context"), EnumSet.of(CreateFlag.CREATE)).close();
    assertEquals(0660, mode(path("team/context")));
  }

  @Test
  public void fileContextHonoursAcls() throws Exception {
    Path file = write("file", data(1));
    context().setAcl(file, entries("user::rw-,user:bob:-w-,group::r--,other::r--"));
    assertEquals(entries("user:bob:-w-,group::r--"), context().getAclStatus(file).getEntries());
    UserGroupInformation.createRemoteUser("bob").doAs((PrivilegedExceptionAction<?>) () -> {
      FileContext bob = context();
      bob.access(file, FsAction.WRITE);
      return assertThrows(AccessControlException.class, () -> bob.access(file, FsAction.READ));
    });
    context().removeAcl(file);
    assertFalse(fs.getFileStatus(file).hasAcl());
  }

  @Test
  public void openFileKeepsItsAcl() throws IOException {
    try (OutputStream out = fs.create(path("file"))) {
      assertEquals(Collections.emptyList(), fs.getAclStatus(path("file")).getEntries());
      fs.modifyAclEntries(path("file"), entries("user:bob:rw-"));
      out.write(data(9));
    }
    assertArrayEquals(data(9), read(path("file")));
    assertEquals(entries("user:bob:rw-,group::r--"), fs.getAclStatus(path("file")).getEntries());
    assertTrue(fs.listLocatedStatus(path("")).next().hasAcl());
  }

  @Test
  public void ambiguousEntriesAreRefused() throws IOException {
    Path file = write("file", data(1));
    AclEntry entry = new AclEntry.Builder()
        .setType(AclEntryType.USER).setName("ann:rwx,user:bob").setPermission(FsAction.READ).build();
    assertThrows(IOException.class, () -> fs.modifyAclEntries(file, Collections.singletonList(entry)));
    assertThrows(IOException.class, () -> fs.modifyAclEntries(file, entries("user:ann:r--,user:ann:rw-")));
    assertFalse(fs.getFileStatus(file).hasAcl());
  }

  @Test
  public void shellSetsAndShowsAcls() throws Exception {
    Path file = write("directory/file", data(1));
    String directory = file.getParent().toString();
    assertTrue(fs.hasPathCapability(file, CommonPathCapabilities.FS_ACLS));
    shell("-setfacl", "-R", "-m", "user:bob:rw-,default:user:bob:r--", directory);
    shell("-chmod", "1750", directory);
    assertTrue(shell("-ls", directory).contains("-rw-rw-r--+"));
    String shown = shell("-getfacl", directory);
    assertTrue(shown, shown.contains("# flags: --T\nuser::rwx\nuser:bob:rw-\t#effective:r--\n"));
    assertTrue(shown, shown.contains("default:user:bob:r--\n"));
  }

  private String shell(String... arguments) throws Exception {
    PrintStream original = System.out;
    ByteArrayOutputStream output = new ByteArrayOutputStream();
    System.setOut(new PrintStream(output, true));
    try {
      assertEquals(0, new FsShell(conf).run(arguments));
    } finally {
      System.setOut(original);
    }
    return output.toString();
  }

  private FileContext context() throws IOException {
    conf.set("fs.AbstractFileSystem.gfs.impl", GooseFileSystem.class.getName());
    return FileContext.getFileContext(URI_OF_CLUSTER, conf);
  }

  private int mode(Path path) throws IOException {
    return fs.getFileStatus(path).getPermission().toShort();
  }

  private static List<AclEntry> entries(String spec) {
    return AclEntry.parseAclSpec(spec, true);
  }
}
