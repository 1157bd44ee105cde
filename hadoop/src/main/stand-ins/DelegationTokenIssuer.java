package org.apache.hadoop.security.token;

/** For Hadoop 2.10. */
public interface DelegationTokenIssuer {}
