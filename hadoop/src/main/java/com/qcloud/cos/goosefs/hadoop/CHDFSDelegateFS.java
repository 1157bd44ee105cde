package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.DelegateToFileSystem;

/** {@link CHDFSHadoopFileSystem} for FileContext, for {@code fs.AbstractFileSystem.ofs.impl}. */
public class CHDFSDelegateFS extends DelegateToFileSystem {
  public CHDFSDelegateFS(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new CHDFSHadoopFileSystem(), conf, uri.getScheme(), false);
  }
}
