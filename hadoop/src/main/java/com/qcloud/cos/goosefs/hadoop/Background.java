package com.qcloud.cos.goosefs.hadoop;

import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The threads that run the periodic work of all sessions. They end when there is none. */
final class Background {
  private static final ScheduledThreadPoolExecutor POOL = pool(4);
  /** Separate, because a commit can wait long for a worker or the store. */
  private static final ScheduledThreadPoolExecutor COMMITS = pool(8);

  private Background() {}

  static Future<?> schedule(Runnable task, long delayMs) {
    return POOL.schedule(task, delayMs, TimeUnit.MILLISECONDS);
  }

  static Future<?> scheduleCommit(Runnable task, long delayMs) {
    return COMMITS.schedule(task, delayMs, TimeUnit.MILLISECONDS);
  }

  private static ScheduledThreadPoolExecutor pool(int threads) {
    ScheduledThreadPoolExecutor pool = new ScheduledThreadPoolExecutor(threads, Session.DAEMONS);
    pool.setKeepAliveTime(1, TimeUnit.MINUTES);
    pool.allowCoreThreadTimeOut(true);
    pool.setRemoveOnCancelPolicy(true);
    return pool;
  }
}
