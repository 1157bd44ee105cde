package com.qcloud.cos.goosefs.hadoop;

import java.lang.reflect.Method;

/** Finds the Spark task that a thread works for. Uses reflection, because most class paths have no Spark. */
final class SparkTask {
  private static final Method GET = method("get");
  private static final Method ATTEMPT_ID = method("taskAttemptId");

  private SparkTask() {}

  static boolean isOnClassPath() {
    return GET != null && ATTEMPT_ID != null;
  }

  /** Returns a name for the current attempt of this thread's task, or null if it has no task. */
  static String currentAttempt() {
    try {
      Object context = isOnClassPath() ? GET.invoke(null) : null;
      // The numbers start again with each SparkContext of a JVM.
      return context == null ? null : ATTEMPT_ID.invoke(context) + "@" + System.identityHashCode(context);
    } catch (ReflectiveOperationException | LinkageError e) {
      Log.LOG.debug("Cannot get the current Spark task", e);
      return null;
    }
  }

  private static Method method(String name) {
    try {
      return Class.forName("org.apache.spark.TaskContext", false, SparkTask.class.getClassLoader()).getMethod(name);
    } catch (ReflectiveOperationException | LinkageError e) {
      return null;
    }
  }
}
