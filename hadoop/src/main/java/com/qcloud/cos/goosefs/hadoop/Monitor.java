package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.security.AccessControlException;

/**
 * Keeps the namespace table current, and acts as the circuit breaker of transparent acceleration.
 *
 * <p>After a failure only a background thread contacts the cluster, so a job waits once per outage.
 */
final class Monitor {
  /** A failure this soon after a recovery continues the outage: no new warning, and a longer wait for the probe. */
  private static final long RELAPSE_NANOS = TimeUnit.MINUTES.toNanos(1);
  private static final int DOUBLINGS_MAX = 4;

  private final Session session;
  private final CountDownLatch firstAttempt = new CountDownLatch(1);
  private volatile List<String> namespaces;
  private volatile boolean available = true;
  private Long recoveredAt;
  private int relapses;

  Monitor(Session session) {
    this.session = session;
  }

  void start() {
    // Jobs wait for the first attempt, so it must not queue behind the work of other sessions.
    Session.DAEMONS.newThread(this::refresh).start();
  }

  boolean isAvailable() {
    return available;
  }

  /** Returns whether the cluster is available and its namespace table is known. */
  boolean isConnected() {
    return available && namespaces != null;
  }

  /** Returns the names of the namespaces, or null if no master has responded yet. Waits for the first attempt. */
  List<String> namespaces() throws InterruptedIOException {
    try {
      if (firstAttempt.getCount() > 0) {
        firstAttempt.await();
      }
      return namespaces;
    } catch (InterruptedException e) {
      Thread.currentThread().interrupt();
      throw new InterruptedIOException("interrupted while waiting for the GooseFS namespace table");
    }
  }

  /** Reloads the namespace table, unless the cluster is known to be unavailable. */
  void reload() throws InterruptedIOException {
    try {
      if (available) {
        loadMounts();
      }
    } catch (InterruptedIOException e) {
      throw e;
    } catch (IOException e) {
      trip(e);
    }
  }

  /** Records a failure after which the caller will use the store. Rethrows denials and interrupts. */
  void allowFallback(IOException failure) throws IOException {
    // If the store refuses the namespace's credentials, it may still accept the job's.
    boolean isDenial = failure instanceof AccessControlException && !(failure instanceof StoreDeniedException);
    if (isDenial || failure instanceof InterruptedIOException) {
      throw failure;
    } else if (failure instanceof UnavailableException) {
      trip(failure);
    } else if (failure instanceof VersionMismatchException || failure instanceof FileNotFoundException) {
      Log.LOG.debug("Reading from the store: {}", failure.getMessage());
    } else {
      Log.warnOnce("file", "GooseFS cannot serve a file, so it is read from the store: " + failure.getMessage()
          + ". Further cases are logged at debug level.");
    }
  }

  /** Stops all use of the cluster until a probe succeeds. */
  synchronized void trip(IOException cause) {
    boolean wasAvailable = available;
    available = false;
    if (!wasAvailable || session.hasEnded()) {
      return;
    }
    Settings settings = session.settings();
    if (recoveredAt != null && System.nanoTime() - recoveredAt < RELAPSE_NANOS) {
      relapses = Math.min(relapses + 1, DOUBLINGS_MAX);
    } else if (recoveredAt != null) {
      relapses = 0;
      Log.reset(settings.masters);
    }
    Log.warnOnce(settings.masters, "GooseFS at " + settings.masters + " is unavailable (" + cause.getMessage()
        + "). Reading from the store until it recovers; check the cluster and goosefs.master.rpc.addresses.");
    session.schedule(this::probe, settings.retryIntervalMs << relapses);
  }

  private void probe() {
    Settings settings = session.settings();
    try {
      loadMounts();
      session.request("pingWorkers").call(settings.timeoutMs);
      synchronized (this) {
        recoveredAt = System.nanoTime();
        available = true;
      }
      Log.LOG.info("GooseFS at {} is available again", settings.masters);
    } catch (IOException e) {
      Log.LOG.debug("GooseFS is still unavailable: {}", e.getMessage());
      session.schedule(this::probe, settings.retryIntervalMs);
    }
  }

  private void refresh() {
    try {
      session.reloadSettings();
      if (session.settings().enabled) {
        reload();
      }
    } catch (InterruptedIOException e) {
      Log.LOG.debug("The session ended during a refresh", e);
    } finally {
      firstAttempt.countDown();
      session.schedule(this::refresh, session.settings().refreshIntervalMs);
    }
  }

  private void loadMounts() throws IOException {
    Settings settings = session.settings();
    Request request = session.request("loadRoutes");
    settings.aliases.forEach(request::add);
    Response response = request.call(settings.timeoutMs);
    response.texts().forEach(Log::warnOnce);
    namespaces = response.texts();
  }
}
