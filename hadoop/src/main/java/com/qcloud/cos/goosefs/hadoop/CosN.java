package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;

/** {@link CosNFileSystem} for FileContext, for {@code fs.AbstractFileSystem.cosn.impl}. */
public class CosN extends ConnectorDelegate {
  public CosN(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new CosNFileSystem(), conf);
  }
}
