package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;

/** {@link CHDFSHadoopFileSystem} for FileContext, for {@code fs.AbstractFileSystem.ofs.impl}. */
public class CHDFSDelegateFS extends ConnectorDelegate {
  public CHDFSDelegateFS(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new CHDFSHadoopFileSystem(), conf);
  }
}
