package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import java.util.List;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.AclEntry;
import org.apache.hadoop.fs.permission.AclStatus;
import org.apache.hadoop.fs.permission.FsAction;

/** The {@code gfs://} file system for FileContext, for {@code fs.AbstractFileSystem.gfs.impl}. */
public class GooseFileSystem extends DelegateToFileSystem {
  public GooseFileSystem(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new FileSystem(), conf, FileSystem.SCHEME, false);
  }

  /** Asks the master. The inherited method would consider only the mode. */
  @Override
  public void access(Path path, FsAction action) throws IOException {
    fsImpl.access(path, action);
  }

  @Override
  public AclStatus getAclStatus(Path path) throws IOException {
    return fsImpl.getAclStatus(path);
  }

  @Override
  public void setAcl(Path path, List<AclEntry> entries) throws IOException {
    fsImpl.setAcl(path, entries);
  }

  @Override
  public void modifyAclEntries(Path path, List<AclEntry> entries) throws IOException {
    fsImpl.modifyAclEntries(path, entries);
  }

  @Override
  public void removeAclEntries(Path path, List<AclEntry> entries) throws IOException {
    fsImpl.removeAclEntries(path, entries);
  }

  @Override
  public void removeDefaultAcl(Path path) throws IOException {
    fsImpl.removeDefaultAcl(path);
  }

  @Override
  public void removeAcl(Path path) throws IOException {
    fsImpl.removeAcl(path);
  }

  /** Replaces the target in one step. The inherited method would delete it first. */
  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    ((FileSystem) fsImpl).rename(source, target, overwrite ? Rename.OVERWRITE : Rename.NONE);
  }
}
