package com.qcloud.cos.goosefs.hadoop;

import java.io.DataInput;
import java.io.DataOutput;
import java.io.IOException;
import java.nio.ByteBuffer;
import org.apache.hadoop.fs.CompositeCrcFileChecksum;
import org.apache.hadoop.fs.FileChecksum;
import org.apache.hadoop.util.DataChecksum;

/** The CRC32C of a whole file, for releases of Hadoop that have no class for it. */
final class CrcChecksum extends FileChecksum {
  private static final boolean HAS_COMPOSITE = HadoopRelease.has("org.apache.hadoop.fs.CompositeCrcFileChecksum");

  private int crc32c;

  private CrcChecksum(int crc32c) {
    this.crc32c = crc32c;
  }

  static FileChecksum of(int crc32c) {
    return HAS_COMPOSITE ? Composite.of(crc32c) : new CrcChecksum(crc32c);
  }

  @Override
  public String getAlgorithmName() {
    return "COMPOSITE-CRC32C";
  }

  @Override
  public int getLength() {
    return Integer.BYTES;
  }

  @Override
  public byte[] getBytes() {
    return ByteBuffer.allocate(Integer.BYTES).putInt(crc32c).array();
  }

  @Override
  public void write(DataOutput out) throws IOException {
    out.writeInt(crc32c);
  }

  @Override
  public void readFields(DataInput in) throws IOException {
    crc32c = in.readInt();
  }

  /** A class of its own, because the JVM loads Hadoop's class to verify it. */
  private static final class Composite {
    private static final int BYTES_PER_CRC = 512;

    static FileChecksum of(int crc32c) {
      return new CompositeCrcFileChecksum(crc32c, DataChecksum.Type.CRC32C, BYTES_PER_CRC);
    }
  }
}
