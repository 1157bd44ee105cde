package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.token.DtFetcher;
import org.apache.hadoop.security.token.Token;

/** Serves {@code hadoop dtutil get}. Hadoop finds it through the service loader. */
public class DelegationTokenFetcher implements DtFetcher {
  @Override
  public Text getServiceName() {
    return new Text(FileSystem.SCHEME);
  }

  /** Returns true, because GooseFS may use Kerberos even if Hadoop does not. */
  @Override
  public boolean isTokenRequired() {
    return true;
  }

  @Override
  public Token<?> addDelegationTokens(Configuration conf, Credentials credentials, String renewer, String url)
      throws IOException {
    // With -service, dtutil passes the address without a scheme.
    URI uri = URI.create(url.contains("://") ? url : FileSystem.SCHEME + "://" + url);
    try (FileSystem fs = new FileSystem()) {
      fs.initialize(uri, conf);
      Token<?> token = fs.getDelegationToken(renewer);
      if (token == null) {
        throw new IOException(
            "cannot obtain a delegation token for " + uri + "; set goosefs.security.authentication.type to KERBEROS");
      }
      credentials.addToken(token.getService(), token);
      return token;
    }
  }
}
