package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import java.util.Set;
import java.util.TreeSet;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.security.AccessControlException;
import org.junit.Test;

/** Makes the same random calls on GooseFS and HDFS, and compares the outcomes, the ACLs and each user's access. */
public class HdfsComparisonTest {
  private static final int STEPS = 500;
  private static final int KINDS_OF_CHANGE = 10;
  private static final String DONE = "done";
  private static final String SUPERUSER = System.getProperty("user.name");
  private static final List<String> USERS = Arrays.asList(SUPERUSER, "ann", "bob", "cat", "dan");
  private static final List<String> GROUPS = Arrays.asList("red", "blue");
  private static final List<String> REQUIRED = Arrays.asList("user:", "group:", "other:");
  private static final List<String> SUBJECTS =
      Arrays.asList("user:", "user:ann", "user:bob", "group:", "group:red", "group:blue", "mask:", "other:");

  private final Random random = new Random(Long.getLong("test.seed"));
  private final Configuration conf = new Configuration();
  private final Map<String, FileSystem> hdfs = new HashMap<>();
  private final Map<String, FileSystem> goosefs = new HashMap<>();
  private final List<Path> paths = new ArrayList<>();
  private final Set<String> succeeded = new TreeSet<>();

  private interface Query {
    Object ask(FileSystem fs) throws IOException;
  }

  private interface Call {
    void make(FileSystem fs) throws IOException;
  }

  @Test
  public void randomCallsAgree() throws Exception {
    conf.set(FsPermission.UMASK_LABEL, System.getProperty("test.umask"));
    for (String user : USERS) {
      hdfs.put(user, FileSystem.newInstance(URI.create(System.getProperty("test.hdfs")), conf, user));
      goosefs.put(user, FileSystem.newInstance(Fixture.URI_OF_CLUSTER, conf, user));
    }
    for (String name : new String[] {"a", "b", "c"}) {
      Path top = new Path(Fixture.DIRECTORY, name);
      assertTrue(call(SUPERUSER, "setup", fs -> {
        fs.mkdirs(top);
        fs.setOwner(top, "ann", "red");
        fs.setPermission(top, new FsPermission((short) 01777));
      }));
      paths.add(top);
    }
    for (int step = 0; step < STEPS; step++) {
      Path path = pick(paths);
      changeAtRandom(hdfs.get(SUPERUSER).getFileStatus(path), path, new Path(path, "n" + step));
    }
    for (Path path : paths) {
      compareRights(path);
    }
    assertEquals(succeeded.toString(), KINDS_OF_CHANGE, succeeded.size());
  }

  private void changeAtRandom(FileStatus status, Path path, Path child) throws IOException {
    String user = pick(Arrays.asList(SUPERUSER, status.getOwner(), pick(USERS)));
    FsPermission mode = new FsPermission((short) (random.nextInt(02000) | random.nextInt(01000)));
    int kind = random.nextInt(status.isDirectory() ? 14 : 10);
    List<AclEntry> entries = randomEntries(status.isDirectory(), kind == 0);
    if (kind == 0) {
      change(user, "setAcl", path, entries, fs -> fs.setAcl(path, entries));
    } else if (kind <= 3) {
      change(user, "modifyAclEntries", path, entries, fs -> fs.modifyAclEntries(path, entries));
    } else if (kind == 4) {
      change(user, "removeAclEntries", path, entries, fs -> fs.removeAclEntries(path, entries));
    } else if (kind == 5) {
      change(user, "removeDefaultAcl", path, "", fs -> fs.removeDefaultAcl(path));
    } else if (kind == 6) {
      change(user, "removeAcl", path, "", fs -> fs.removeAcl(path));
    } else if (kind == 7) {
      change(user, "setPermission", path, mode, fs -> fs.setPermission(path, mode));
    } else if (kind == 8 || kind == 9 && status.isDirectory()) {
      String owner = pick(USERS);
      String group = pick(GROUPS);
      change(SUPERUSER, "setOwner", path, owner + ":" + group, fs -> fs.setOwner(path, owner, group));
    } else if (kind == 9) {
      change(pick(USERS), "delete", path, "", fs -> assertTrue(fs.delete(path, false)));
    } else if (kind == 10) {
      change(user, "mkdirs", child, mode, fs -> fs.mkdirs(child, mode));
    } else {
      change(user, "create", child, mode,
          fs -> fs.create(child, mode, false, 4096, (short) 1, Fixture.MIB, null).close());
    }
  }

  /** Returns entries that are sometimes invalid: incomplete, or default entries for a file. */
  private List<AclEntry> randomEntries(boolean isDirectory, boolean isComplete) {
    List<String> subjects = new ArrayList<>(isComplete && random.nextInt(8) > 0 ? REQUIRED : Arrays.asList());
    for (int left = 1 + random.nextInt(3); left > 0; left--) {
      subjects.add((random.nextInt(isDirectory ? 2 : 16) == 0 ? "default:" : "") + pick(SUBJECTS));
    }
    // HDFS discards a default ACL that has only a mask. GooseFS completes it, as Linux does.
    if (subjects.contains("default:mask:")) {
      subjects.add("default:other:");
    }
    List<AclEntry> entries = new ArrayList<>();
    for (String subject : new TreeSet<>(subjects)) {
      FsAction action = FsAction.values()[random.nextInt(8) | random.nextInt(8)];
      entries.add(AclEntry.parseAclEntry(subject + ":" + action.SYMBOL, true));
    }
    return entries;
  }

  private void change(String user, String name, Path path, Object argument, Call call) throws IOException {
    System.out.println(user + " " + name + " " + path + " " + argument);
    if (call(user, name, call)) {
      succeeded.add(name);
    }
    paths.remove(path);
    if (Boolean.TRUE.equals(compare(SUPERUSER, "existence of " + path, fs -> fs.exists(path)))) {
      paths.add(path);
      compareRights(path);
    }
  }

  private void compareRights(Path path) throws IOException {
    compare(SUPERUSER, "status of " + path, fs -> {
      AclStatus acl = fs.getAclStatus(path);
      FileStatus status = fs.getFileStatus(path);
      return acl + " " + acl.getPermission() + " " + status.getPermission() + " " + status.hasAcl();
    });
    // Under an empty mask, GooseFS follows Linux and counts named users among the others, whereas HDFS refuses them.
    FileStatus status = hdfs.get(SUPERUSER).getFileStatus(path);
    if (status.hasAcl() && status.getPermission().getGroupAction() == FsAction.NONE) {
      FsPermission closed = new FsPermission((short) (status.getPermission().toShort() & 01700));
      assertTrue(call(SUPERUSER, "setPermission", fs -> fs.setPermission(path, closed)));
    }
    for (String user : USERS) {
      for (FsAction action : Arrays.asList(FsAction.READ, FsAction.WRITE, FsAction.EXECUTE, FsAction.READ_WRITE)) {
        call(user, action + " access to " + path, fs -> fs.access(path, action));
      }
    }
  }

  /** Returns whether the call succeeded, which it must do on both file systems or on neither. */
  private boolean call(String user, String description, Call call) {
    return DONE.equals(compare(user, description, fs -> {
      call.make(fs);
      return DONE;
    }));
  }

  private Object compare(String user, String description, Query query) {
    List<IOException> errors = new ArrayList<>();
    Object expected = outcome(hdfs.get(user), query, errors);
    Object actual = outcome(goosefs.get(user), query, errors);
    assertEquals(description + " as " + user + " " + errors, expected, actual);
    return expected;
  }

  private static Object outcome(FileSystem fs, Query query, List<IOException> errors) {
    try {
      return query.ask(fs);
    } catch (IOException e) {
      errors.add(e);
      return e instanceof AccessControlException ? "denied" : "failed";
    }
  }

  private <T> T pick(List<T> choices) {
    return choices.get(random.nextInt(choices.size()));
  }
}
