package com.qcloud.cos.goosefs.hadoop;

/** The user has no valid credential. As in an outage, accelerated reads use the store with the job's own keys. */
public class LoginRefusedException extends UnavailableException {
  private static final long serialVersionUID = 1;

  public LoginRefusedException(String message) {
    super(message);
  }
}
