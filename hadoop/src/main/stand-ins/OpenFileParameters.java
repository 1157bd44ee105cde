package org.apache.hadoop.fs.impl;

/** For Hadoop before 3.3.0. */
public interface OpenFileParameters {}
