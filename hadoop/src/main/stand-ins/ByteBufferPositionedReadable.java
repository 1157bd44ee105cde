package org.apache.hadoop.fs;

/** For Hadoop 3.2. */
public interface ByteBufferPositionedReadable {}
