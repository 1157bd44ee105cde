package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.net.URISyntaxException;
import org.apache.hadoop.conf.Configuration;

/** {@link S3AFileSystem} for FileContext, for {@code fs.AbstractFileSystem.s3a.impl}. */
public class S3A extends ConnectorDelegate {
  public S3A(URI uri, Configuration conf) throws IOException, URISyntaxException {
    super(uri, new S3AFileSystem(), conf);
  }
}
