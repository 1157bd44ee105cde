package com.qcloud.cos.goosefs.hadoop;

import java.io.File;
import java.io.IOException;
import java.net.URI;
import java.net.URL;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.TreeMap;
import java.util.WeakHashMap;
import java.util.concurrent.Future;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLongArray;
import org.apache.hadoop.conf.Configuration;

/** A native client and its periodic work, shared by all file systems with the same credentials and settings. */
final class Session {
  static final ThreadFactory DAEMONS = task -> {
    Thread thread = new Thread(task, "goosefs-client");
    thread.setDaemon(true);
    return thread;
  };

  /** An unused session is kept this long, because some jobs open and close a file system for every file. */
  private static final long LINGER_NANOS = TimeUnit.MINUTES.toNanos(5);
  /** Bounds the connections of a server that acts for many users in turn. */
  private static final int UNUSED_MAX = 8;
  private static final Map<List<Object>, Session> SESSIONS = new HashMap<>();

  final String user;
  final OpenFiles openFiles = new OpenFiles();
  /** The {@code nanoTime} before which accelerated paths request no delegation token, after a failure. */
  volatile long nextTokenAttempt = System.nanoTime();
  private final Handle handle;
  private final AtomicLongArray unreported = new AtomicLongArray(Counter.values().length);
  private volatile Settings settings;
  private volatile Monitor monitor;
  // Guarded by SESSIONS. The set is weak because FileContext never closes its file systems.
  private final Set<Object> owners = Collections.newSetFromMap(new WeakHashMap<>());
  private final List<Future<?>> tasks = new ArrayList<>();
  private long lastOwnedAt = System.nanoTime();
  private volatile boolean hasEnded;

  private Session(String user, Handle handle, Request connect) throws IOException {
    this.user = user;
    this.handle = handle;
    connect.call();
    settings = new Settings(handle);
    schedule(this::heartbeat, settings.heartbeatIntervalMs);
  }

  /** Returns the current user's session without contacting the cluster. The authority may be null. */
  static Session acquire(Object owner, Configuration conf, String authority) throws IOException {
    HadoopRelease.checkSupported();
    Counter.register();
    Login login = new Login();
    String user = login.user.getShortUserName();
    Map<String, String> overrides = new TreeMap<>(conf.getPropsWithPrefix("goosefs."));
    if (login.hasOtherName) {
      // The setting replaces only the process's own user, or it would defeat Hive's impersonation.
      overrides.put("security.login.username", user);
    }
    String siteDirectory = siteDirectory(conf);
    List<Object> byName = Arrays.asList(user, login.isOtherUser, authority, siteDirectory, overrides);
    // Tickets and tokens belong to a Subject, and two users are equal only if they share it.
    List<Object> bySubject = Arrays.asList(byName, login.user);
    synchronized (SESSIONS) {
      Session session = SESSIONS.getOrDefault(bySubject, SESSIONS.get(byName));
      if (session == null) {
        try (Handle callback = new Handle()) {
          Native.storeLogin(callback.id, login);
          Handle handle = new Handle();
          Request connect = handle.request("connect").add(user).add(authority).add(siteDirectory);
          connect.add(callback.id).add(login.isOtherUser).add(login.hasOwnTicket());
          connect.add(System.getProperty("java.io.tmpdir"));
          overrides.forEach((name, value) -> connect.add("goosefs." + name).add(value.trim()));
          String actingUser = overrides.getOrDefault("security.login.username", user);
          session = handle.fill(() -> new Session(actingUser, handle, connect));
        }
        SESSIONS.put(session.settings.tokenService == null ? byName : bySubject, session);
      }
      session.owners.add(owner);
      return session;
    }
  }

  /** Returns the class path directory that has a site file, or null. */
  private static String siteDirectory(Configuration conf) {
    URL file = conf.getResource("goosefs-site.properties");
    boolean isLocal = file != null && "file".equals(file.getProtocol());
    return isLocal ? new File(URI.create(file.toString().replace(" ", "%20"))).getParent() : null;
  }

  void release(Object owner) {
    report();
    synchronized (SESSIONS) {
      owners.remove(owner);
      lastOwnedAt = System.nanoTime();
      endUnused();
    }
  }

  boolean hasEnded() {
    return hasEnded;
  }

  Request request(String operation) {
    return handle.request(operation);
  }

  /** Starts a request of several steps, with one timeout for the master and one for the master's use of the store. */
  Request timedRequest(String operation) {
    return request(operation).add(settings.timeoutMs).add(settings.readTimeoutMs);
  }

  Settings settings() {
    return settings;
  }

  void reloadSettings() {
    try {
      settings = new Settings(handle);
    } catch (IOException e) {
      Log.warnOnce("Keeping the previous GooseFS settings: " + e.getMessage());
    }
  }

  /** Returns the cluster monitor, starting it at the first call. */
  synchronized Monitor monitor() {
    if (monitor == null) {
      monitor = new Monitor(this);
      monitor.start();
    }
    return monitor;
  }

  /** Runs a task on a background thread, unless the session has ended. */
  void schedule(Runnable task, long delayMs) {
    synchronized (SESSIONS) {
      if (!hasEnded) {
        tasks.removeIf(Future::isDone);
        tasks.add(Background.schedule(task, delayMs));
      }
    }
  }

  void count(Counter counter, long bytes) {
    counter.total.add(bytes);
    unreported.addAndGet(counter.ordinal(), bytes);
  }

  private void heartbeat() {
    report();
    synchronized (SESSIONS) {
      if (owners.isEmpty()) {
        endUnused();
      } else {
        lastOwnedAt = System.nanoTime();
      }
    }
    schedule(this::heartbeat, settings.heartbeatIntervalMs);
  }

  /** Ends the sessions that have been unused for long, and the oldest ones beyond the limit. */
  private static void endUnused() {
    long now = System.nanoTime();
    List<Session> unused = new ArrayList<>(SESSIONS.values());
    unused.removeIf(session -> !session.owners.isEmpty() || !session.openFiles.within("/").isEmpty());
    unused.sort(Comparator.comparingLong(session -> now - session.lastOwnedAt));
    for (int index = 0; index < unused.size(); index++) {
      Session session = unused.get(index);
      if (index >= UNUSED_MAX || now - session.lastOwnedAt > LINGER_NANOS) {
        SESSIONS.values().remove(session);
        session.hasEnded = true;
        session.tasks.forEach(task -> task.cancel(false));
        session.handle.close();
      }
    }
  }

  /** Sends the counts since the last report. They are kept while the cluster is unavailable. */
  private void report() {
    if (!settings.reportsMetrics || monitor != null && !monitor.isAvailable()) {
      return;
    }
    long[] sent = new long[unreported.length()];
    Arrays.setAll(sent, index -> unreported.getAndSet(index, 0));
    if (Arrays.stream(sent).sum() == 0) {
      return;
    }
    Request request = request("reportCounters");
    Arrays.stream(Counter.values()).forEach(counter -> request.add(counter.metric).add(sent[counter.ordinal()]));
    try {
      request.call(settings.timeoutMs);
    } catch (IOException e) {
      Log.LOG.debug("Cannot report metrics to GooseFS", e);
      for (int index = 0; index < sent.length; index++) {
        unreported.addAndGet(index, sent[index]);
      }
    }
  }
}
