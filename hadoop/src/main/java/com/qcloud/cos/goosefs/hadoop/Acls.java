package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.HashSet;
import java.util.List;
import java.util.Locale;
import java.util.Set;
import java.util.StringJoiner;
import org.apache.hadoop.fs.ParentNotDirectoryException;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclEntryScope;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;
import org.apache.hadoop.fs.permission.FsPermission;

/** Reads and changes ACLs. Entries cross to the native library in the text form of setfacl. */
final class Acls {
  /** The crate's {@code acls.rs} matches these names. */
  enum Action { SET, MODIFY, REMOVE, REMOVE_DEFAULT, REMOVE_ALL }

  private static final String ESCAPED_COLON = "\\x3a";

  private Acls() {}

  static AclStatus status(Session session, String path) throws IOException {
    Response response;
    try {
      response = session.request("aclStatus").add(path).call();
    } catch (ParentNotDirectoryException e) {
      throw new FileNotFoundException(e.getMessage());
    }
    AclStatus.Builder status = describe(new FsPermission((short) response.count()), response.text(), response.text());
    response.texts().forEach(entry -> status.addEntry(parse(entry)));
    return status.build();
  }

  /** Starts a status without entries. */
  static AclStatus.Builder describe(FsPermission permission, String owner, String group) {
    return new AclStatus.Builder()
        .setPermission(permission).stickyBit(permission.getStickyBit()).owner(owner).group(group);
  }

  static void change(Session session, String path, Action action, List<AclEntry> entries) throws IOException {
    StringJoiner spec = new StringJoiner(",");
    Set<String> subjects = new HashSet<>();
    for (AclEntry entry : entries) {
      String subject = subject(entry);
      if (!subjects.add(subject) && action != Action.REMOVE) {
        throw new IOException("cannot change the ACL of " + path + ": " + subject + " has several entries");
      }
      spec.add(subject + ":" + (entry.getPermission() == null ? FsAction.NONE : entry.getPermission()).SYMBOL);
    }
    session.request("changeAcl").add(path).add(action.name()).add(spec.toString()).call();
  }

  private static AclEntry parse(String text) {
    AclEntry entry = AclEntry.parseAclEntry(text, true);
    String name = entry.getName() == null ? null : entry.getName().replace(ESCAPED_COLON, ":");
    return new AclEntry.Builder()
        .setScope(entry.getScope()).setType(entry.getType()).setName(name).setPermission(entry.getPermission()).build();
  }

  /** Formats an entry without its permissions. */
  private static String subject(AclEntry entry) throws IOException {
    String name = entry.getName() == null ? "" : entry.getName();
    if (name.contains(",") || !name.equals(name.trim())) {
      throw new IOException("\"" + name + "\" cannot be a name in an ACL; remove commas and outer spaces");
    }
    String scope = entry.getScope() == AclEntryScope.DEFAULT ? "default:" : "";
    return scope + entry.getType().name().toLowerCase(Locale.ROOT) + ":" + name.replace(":", ESCAPED_COLON);
  }

  /** The permission of an entry that has an ACL, for programs that predate {@code FileStatus.hasAcl}. */
  static final class Permission extends FsPermission {
    private static final long serialVersionUID = 1;

    Permission(short mode) {
      super(mode);
    }

    @Override
    @SuppressWarnings("deprecation")
    public boolean getAclBit() {
      return true;
    }
  }
}
