package com.qcloud.cos.goosefs.hadoop;

import java.io.ByteArrayInputStream;
import java.io.DataInputStream;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.Arrays;
import java.util.Comparator;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.DelegationTokenIssuer;
import org.apache.hadoop.security.token.Token;

/** Obtains delegation tokens, and finds them in a user's credentials. */
final class DelegationTokens {
  private DelegationTokens() {}

  /** Returns a new token, or null unless the session uses Kerberos. A timeout of 0 means none. */
  static Token<?> obtain(Session session, String renewer, long timeoutMs) throws IOException {
    String service = session.settings().tokenService;
    if (service == null) {
      return null;
    }
    Response response = session.request("getToken").add(renewer).call(timeoutMs);
    byte[] password = response.bytes();
    DelegationTokenIdentifier identifier = new DelegationTokenIdentifier(response);
    return new Token<>(identifier.getBytes(), password, identifier.getKind(), new Text(service));
  }

  /** Returns the user's latest token for a cluster, or null. */
  static Token<?> select(UserGroupInformation user, String service) {
    return user.getTokens().stream()
        .filter(token -> DelegationTokenIdentifier.KIND.equals(token.getKind()))
        .filter(token -> service.equals(token.getService().toString()))
        .max(Comparator.comparingLong(DelegationTokens::issueDate)).orElse(null);
  }

  /** Sorts a malformed token before all others. */
  private static long issueDate(Token<?> token) {
    try {
      return identifier(token).getIssueDate();
    } catch (IOException e) {
      return Long.MIN_VALUE;
    }
  }

  /** Decodes an identifier without Hadoop's registry, which may have been filled before this JAR was loaded. */
  static DelegationTokenIdentifier identifier(Token<?> token) throws IOException {
    DelegationTokenIdentifier identifier = new DelegationTokenIdentifier();
    identifier.readFields(new DataInputStream(new ByteArrayInputStream(token.getIdentifier())));
    return identifier;
  }

  /** Returns a connector's own additional issuers, which may be null, followed by the cache's. */
  static DelegationTokenIssuer[] withCache(DelegationTokenIssuer[] own, Session session) {
    if (session.settings().tokenService == null) {
      return own;
    }
    DelegationTokenIssuer[] all = new DelegationTokenIssuer[1];
    if (own != null) {
      all = Arrays.copyOf(own, own.length + 1, DelegationTokenIssuer[].class);
    }
    all[all.length - 1] = new OptionalIssuer(session);
    return all;
  }

  /** Adds the cache's token to those that a connector has just obtained, and to the credentials, which may be null. */
  static Token<?>[] withCacheToken(Token<?>[] own, Session session, String renewer, Credentials credentials)
      throws IOException {
    String service = session.settings().tokenService;
    if (service == null || credentials != null && credentials.getToken(new Text(service)) != null) {
      return own;
    }
    Token<?> token = new OptionalIssuer(session).getDelegationToken(renewer);
    if (token == null) {
      return own;
    }
    if (credentials != null) {
      credentials.addToken(token.getService(), token);
    }
    Token<?>[] all = Arrays.copyOf(own, own.length + 1);
    all[own.length] = token;
    return all;
  }

  /** Lets a job start without a token, because its tasks can read from the store. */
  private static final class OptionalIssuer implements DelegationTokenIssuer {
    private final Session session;

    OptionalIssuer(Session session) {
      this.session = session;
    }

    @Override
    public String getCanonicalServiceName() {
      return session.settings().tokenService;
    }

    @Override
    public Token<?> getDelegationToken(String renewer) throws IOException {
      // Hadoop asks again for each input path of a job, and must not wait every time.
      if (System.nanoTime() - session.nextTokenAttempt < 0) {
        return null;
      }
      try {
        return obtain(session, renewer, session.settings().readTimeoutMs);
      } catch (InterruptedIOException e) {
        throw e;
      } catch (IOException e) {
        session.nextTokenAttempt = System.nanoTime() + session.settings().retryIntervalMs * 1_000_000;
        Log.warnOnce("Cannot obtain a GooseFS delegation token, so tasks without one read from the store: "
            + e.getMessage());
        return null;
      }
    }
  }
}
