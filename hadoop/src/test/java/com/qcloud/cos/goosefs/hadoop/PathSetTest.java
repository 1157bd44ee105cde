package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** Records paths without a cluster. */
public class PathSetTest {
  @Test
  public void aFullPathSetWidensItsTreesAndForgetsNone() {
    PathSet set = new PathSet(10);
    set.add(new Path("s3a://bucket/file"));
    for (int index = 0; index < 100; index++) {
      set.add(new Path("s3a://bucket/table/day=" + index + "/part"));
    }
    for (int index = 0; index < 100; index++) {
      assertTrue(set.covers(new Path("s3://bucket/table/day=" + index + "/part")));
    }
    assertTrue(set.covers(new Path("s3a://bucket/file")));
    assertFalse(set.covers(new Path("s3a://bucket/file2")));
  }
}
