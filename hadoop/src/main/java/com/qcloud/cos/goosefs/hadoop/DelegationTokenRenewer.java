package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.token.Token;
import org.apache.hadoop.security.token.TokenRenewer;

/** Renews and cancels delegation tokens as the current user. Hadoop finds it through the service loader. */
public class DelegationTokenRenewer extends TokenRenewer {
  static {
    HadoopRelease.defineMissingTypes();
  }

  @Override
  public boolean handleKind(Text kind) {
    return DelegationTokenIdentifier.KIND.equals(kind);
  }

  /** Returns false for a token without a renewer, or YARN would reject its job when the first renewal fails. */
  @Override
  public boolean isManaged(Token<?> token) throws IOException {
    return DelegationTokens.identifier(token).getRenewer().getLength() > 0;
  }

  @Override
  public long renew(Token<?> token, Configuration conf) throws IOException {
    return call("renewToken", token, conf).number();
  }

  @Override
  public void cancel(Token<?> token, Configuration conf) throws IOException {
    call("cancelToken", token, conf);
  }

  /** Calls the configured cluster if it has issued the token, and otherwise the masters that the token names. */
  private static Response call(String operation, Token<?> token, Configuration conf) throws IOException {
    Configuration secured = new Configuration(conf);
    // This implies TLS, so a renewer without settings cannot send the token in plaintext.
    secured.set("goosefs.security.authentication.type", "KERBEROS");
    String service = token.getService().toString();
    Object owner = new Object();
    Session session = Session.acquire(owner, secured, null);
    if (!service.equals(session.settings().tokenService)) {
      session.release(owner);
      session = Session.acquire(owner, secured, service.replaceFirst("^gfs://", ""));
    }
    try {
      return session.request(operation).add(token.getPassword()).call();
    } finally {
      session.release(owner);
    }
  }
}
