package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;

/**
 * Marks the threads that are inside a call to the original connector.
 *
 * <p>A connector probes paths through the methods that our subclass overrides. Its probes decide what it writes,
 * deletes or lists, so they must reach the store.
 */
final class ConnectorCalls {
  private enum State { READING, CHANGING }

  private static final ThreadLocal<State> STATE = new ThreadLocal<>();

  private ConnectorCalls() {}

  static <T> T reading(IoCall<T> call) throws IOException {
    return in(isChanging() ? State.CHANGING : State.READING, call);
  }

  static <T> T changing(IoCall<T> call) throws IOException {
    return in(State.CHANGING, call);
  }

  static boolean isInside() {
    return STATE.get() != null;
  }

  static boolean isChanging() {
    return STATE.get() == State.CHANGING;
  }

  private static <T> T in(State state, IoCall<T> call) throws IOException {
    State outer = STATE.get();
    STATE.set(state);
    try {
      return call.call();
    } finally {
      STATE.set(outer);
    }
  }
}
