package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.security.AccessControlException;

/** The under store has refused the namespace's credentials or the request. GooseFS itself has not denied the user. */
public class StoreDeniedException extends AccessControlException {
  private static final long serialVersionUID = 1;

  public StoreDeniedException(String message) {
    super(message);
  }
}
