package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertNotNull;
import static org.junit.Assert.assertNull;

import java.io.IOException;
import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** Asks for checksums in the order of a DistCp task, with its settings. */
public class DistCpChecksumsTest extends Fixture {
  @Test
  public void aTaskGetsOnlyTheChecksumsThatItCanCompare() throws IOException {
    Path source = write("source", data(1));
    conf.set("distcp.dynamic.strategy.impl", "any");
    conf.set("distcp.target.work.path", path("copy").toString());
    for (Path target : new Path[] {write("copy/file", data(1)), write(".distcp.tmp.attempt", data(1))}) {
      assertNull("the source is elsewhere", fs.getFileChecksum(target));
      assertNotNull(fs.getFileChecksum(source));
      assertNotNull(fs.getFileChecksum(target));
    }
    conf.set("distcp.target.work.path", "hdfs:///copy");
    assertNull(fs.getFileChecksum(source));
    conf.set("dfs.checksum.combine.mode", "COMPOSITE_CRC");
    assertNotNull(fs.getFileChecksum(source));
  }
}
