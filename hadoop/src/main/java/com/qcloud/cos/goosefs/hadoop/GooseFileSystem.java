package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.DelegateToFileSystem;
import org.apache.hadoop.fs.Options.Rename;
import org.apache.hadoop.fs.Path;

/** The {@code gfs://} file system for FileContext, for {@code fs.AbstractFileSystem.gfs.impl}. */
public class GooseFileSystem extends DelegateToFileSystem {
  public GooseFileSystem(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new FileSystem(), conf, FileSystem.SCHEME, false);
  }

  /** Replaces the target in one step. The inherited method would delete it first. */
  @Override
  public void renameInternal(Path source, Path target, boolean overwrite) throws IOException {
    ((FileSystem) fsImpl).rename(source, target, overwrite ? Rename.OVERWRITE : Rename.NONE);
  }
}
