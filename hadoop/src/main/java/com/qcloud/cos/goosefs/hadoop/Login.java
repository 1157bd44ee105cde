package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.SocketException;
import java.net.SocketTimeoutException;
import java.net.UnknownHostException;
import java.security.PrivilegedExceptionAction;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.ietf.jgss.GSSContext;
import org.ietf.jgss.GSSException;
import org.ietf.jgss.GSSManager;
import org.ietf.jgss.GSSName;
import org.ietf.jgss.MessageProp;
import org.ietf.jgss.Oid;

/** The credentials in one user's Subject. They are read for each connection, so new tickets and tokens take effect. */
final class Login {
  private static final String KERBEROS_MECHANISM = "1.2.840.113554.1.2.2";
  private static final String PRINCIPAL_NAME = "1.2.840.113554.1.2.2.1";
  private static final String NO_TICKET = "Failed to find any Kerberos tgt";
  private static final long KDC_TIMEOUT_SECONDS = 18;

  final UserGroupInformation user = UserGroupInformation.getCurrentUser();
  /** Whether this user's name differs from that of the process's login user. */
  final boolean hasOtherName;
  /** Whether the process's own credentials may serve this user only by impersonation. */
  final boolean isOtherUser;
  private final UserGroupInformation ticketHolder;
  private final boolean hasTicket;

  /** Captures the current user. */
  Login() throws IOException {
    ticketHolder = user.getRealUser() == null ? user : user.getRealUser();
    hasTicket = ticketHolder.hasKerberosCredentials();
    hasOtherName = !user.getShortUserName().equals(UserGroupInformation.getLoginUser().getShortUserName());
    isOtherUser = hasOtherName || ticketHolder != user;
  }

  boolean hasOwnTicket() {
    return hasTicket && ticketHolder == user;
  }

  /** Returns a proof or the cause of a failure. The crate's {@code login.rs} calls it and decodes the result. */
  private byte[] prove(byte[] encoded) throws InterruptedException {
    Response arguments = new Response(encoded);
    String service = arguments.text();
    Request failure = result("none").add(user.getUserName());
    // A ticket comes first, because a login by token cannot obtain or renew tokens.
    if (hasTicket) {
      try {
        return proveWithTimeout(arguments.text(), arguments.bytes()).toBytes();
      } catch (ExecutionException | TimeoutException e) {
        Log.LOG.debug("The Kerberos login of {} failed", ticketHolder, e);
        failure = explain(e);
      }
    }
    Token<?> token = DelegationTokens.select(user, service);
    return (token == null ? failure : result("token").add(token.getPassword())).toBytes();
  }

  /** Uses a daemon thread, because the calling one would keep the JVM alive while it waits for a silent KDC. */
  private Request proveWithTimeout(String master, byte[] binding)
      throws ExecutionException, InterruptedException, TimeoutException {
    FutureTask<Request> task = new FutureTask<>(() -> proveWithRelogin(master, binding));
    Thread thread = Session.DAEMONS.newThread(task);
    // JAAS finds Hadoop's login module through it.
    thread.setContextClassLoader(UserGroupInformation.class.getClassLoader());
    thread.start();
    return task.get(KDC_TIMEOUT_SECONDS, TimeUnit.SECONDS);
  }

  private Request proveWithRelogin(String master, byte[] binding) throws IOException, InterruptedException {
    PrivilegedExceptionAction<Request> initiate = () -> initiate(master, binding);
    ticketHolder.checkTGTAndReloginFromKeytab();
    try {
      return ticketHolder.doAs(initiate);
    } catch (IOException e) {
      if (ticketHolder.isFromKeytab() || !e.toString().contains(NO_TICKET)) {
        throw e;
      }
      try {
        ticketHolder.reloginFromTicketCache();
      } catch (IOException reloginFailure) {
        e.addSuppressed(reloginFailure);
        throw e;
      }
      return ticketHolder.doAs(initiate);
    }
  }

  private Request initiate(String master, byte[] binding) throws IOException {
    GSSManager manager = GSSManager.getInstance();
    try {
      GSSName name = manager.createName(master, new Oid(PRINCIPAL_NAME));
      GSSContext context = manager.createContext(name, new Oid(KERBEROS_MECHANISM), null, GSSContext.DEFAULT_LIFETIME);
      try {
        // TLS has verified the master.
        context.requestMutualAuth(false);
        byte[] token = context.initSecContext(new byte[0], 0, 0);
        // With useSubjectCredsOnly=false, Java replaces an expired ticket with one of the process's own.
        if (!context.getSrcName().equals(manager.createName(ticketHolder.getUserName(), new Oid(PRINCIPAL_NAME)))) {
          throw new IOException("the ticket is that of " + context.getSrcName() + ", not " + ticketHolder);
        }
        return result("kerberos").add(token).add(context.getMIC(binding, 0, binding.length, new MessageProp(false)));
      } finally {
        context.dispose();
      }
    } catch (GSSException e) {
      throw new IOException(e);
    }
  }

  /** Finds the cause of a failure. The JDK exposes the error codes of RFC 4120 only in its messages. */
  private static Request explain(Exception failure) {
    String message = "";
    for (Throwable cause = failure; cause != null; cause = cause.getCause()) {
      message = cause.getMessage() == null ? cause.getClass().getSimpleName() : cause.getMessage();
      if (cause instanceof TimeoutException || cause instanceof SocketTimeoutException) {
        // An accelerated read has fallen back by now, and would report only its own timeout.
        Log.warnOnce("The KDC does not respond, so GooseFS cannot log in; check its address in krb5.conf.");
        return result("kdcUnreachable").add("it does not respond");
      } else if (cause instanceof SocketException || cause instanceof UnknownHostException
          || "Cannot locate KDC".equals(message)) {
        return result("kdcUnreachable").add(message);
      }
    }
    String all = failure + " " + message;
    if (all.contains("(7)")) {
      return result("unknownServer").add("not found in the Kerberos database");
    } else if (all.contains("(37)") || all.contains("(33)")) {
      return result("clockSkew").add("the KDC refused the client's time");
    } else if (all.contains("(32)") || all.contains(NO_TICKET)) {
      // The JDK removes expired tickets from a Subject.
      return result("expired");
    }
    return result("failed").add(failure.getMessage());
  }

  private static Request result(String kind) {
    return new Request(null, kind);
  }
}
