package com.qcloud.cos.goosefs.hadoop;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/** The package's logger. */
final class Log {
  static final Logger LOG = LoggerFactory.getLogger("com.qcloud.cos.goosefs.hadoop");

  private static final int TOPICS_MAX = 1000;
  private static final Set<String> WARNED = ConcurrentHashMap.newKeySet();

  private Log() {}

  static void warnOnce(String message) {
    warnOnce(message, message);
  }

  /** Logs the first message on a topic as a warning, and later ones at debug level. */
  static void warnOnce(String topic, String message) {
    if (WARNED.size() < TOPICS_MAX && WARNED.add(topic)) {
      LOG.warn(message);
    } else {
      LOG.debug(message);
    }
  }

  /** Makes the next message on a topic a warning again. */
  static void reset(String topic) {
    WARNED.remove(topic);
  }
}
