package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.util.Arrays;
import java.util.HashMap;
import java.util.Map;
import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** Maps URIs without a cluster. */
public class MountTableTest {
  @Test
  public void theLongestPrefixOfWholeComponentsWins() {
    Map<String, String> namespaces = new HashMap<>();
    namespaces.put("s3://bucket/", "/");
    namespaces.put("s3://bucket/tables/sales", "/sales");
    MountTable table =
        new MountTable(namespaces, Arrays.asList("ofs://host/k=v/=/sales/", "malformed"), Arrays.asList("/sales"));
    assertEquals("/sales/file", table.resolve(new Path("s3n://bucket/tables/sales/file")));
    assertTrue(table.isTrusted("/sales/file") && table.hasTrustedBelow(new Path("s3a://bucket/tables")));
    assertFalse(table.isTrusted("/sales2") || table.hasTrustedBelow(new Path("s3a://bucket/other")));
    assertEquals("/sales/k=a%3Ab", table.resolve(new Path("s3a://bucket/tables/sales/k=a%3Ab")));
    assertEquals("/tables/sales2", table.resolve(new Path("s3://bucket/tables/sales2")));
    assertEquals("/", table.resolve(new Path("s3a://bucket/")));
    assertEquals("/sales/file", table.resolve(new Path("ofs://host/k=v/file")));
    for (String unmapped : new String[] {"s3a://bucket/sales/file", "s3a://bucket2/file", "cosn://bucket/file"}) {
      assertNull(unmapped, table.resolve(new Path(unmapped)));
    }
  }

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
