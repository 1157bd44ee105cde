package com.qcloud.cos.goosefs.hadoop;

import java.util.concurrent.Future;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.TimeUnit;

/** The threads that run the periodic work of all sessions. They end when there is none. */
final class Background {
  private static final int THREADS = 4;
  private static final ScheduledThreadPoolExecutor POOL = new ScheduledThreadPoolExecutor(THREADS, Session.DAEMONS);

  static {
    POOL.setKeepAliveTime(1, TimeUnit.MINUTES);
    POOL.allowCoreThreadTimeOut(true);
    POOL.setRemoveOnCancelPolicy(true);
  }

  private Background() {}

  static Future<?> schedule(Runnable task, long delayMs) {
    return POOL.schedule(task, delayMs, TimeUnit.MILLISECONDS);
  }
}
