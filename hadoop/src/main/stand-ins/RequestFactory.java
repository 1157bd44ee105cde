package org.apache.hadoop.fs.s3a.api;

/** For Hadoop before 3.3.2. */
public interface RequestFactory {}
