import java.io.IOException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.List;
import java.util.zip.CRC32;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FileRange;
import org.apache.hadoop.util.functional.FutureIO;

/** Reads that fill a caller's array. Py4J passes byte arrays by value, so Python cannot make them directly. */
public final class Reads {
  private Reads() {}

  public static byte[] positioned(FSDataInputStream stream, long offset, int length) throws IOException {
    byte[] bytes = new byte[length];
    stream.readFully(offset, bytes);
    return bytes;
  }

  /** Reads a range with one call, after a seek or as a positioned read, and returns its CRC-32. */
  public static long rangeCrc32(FSDataInputStream stream, long offset, int length, boolean seeks) throws IOException {
    byte[] bytes = new byte[length];
    if (seeks) {
      stream.seek(offset);
      stream.readFully(bytes);
    } else {
      stream.readFully(offset, bytes);
    }
    CRC32 checksum = new CRC32();
    checksum.update(bytes);
    return checksum.getValue();
  }

  /** Returns the CRC-32 of the next {@code length} bytes, which are too many to pass to Python quickly. */
  public static long crc32(FSDataInputStream stream, int length) throws IOException {
    CRC32 checksum = new CRC32();
    checksum.update(stream.readNBytes(length));
    return checksum.getValue();
  }

  /** Reads the rest of a stream in 64 KiB calls, and returns its CRC-32. */
  public static long scanCrc32(FSDataInputStream stream) throws IOException {
    byte[] buffer = new byte[64 << 10];
    CRC32 checksum = new CRC32();
    for (int count = stream.read(buffer); count >= 0; count = stream.read(buffer)) {
      checksum.update(buffer, 0, count);
    }
    return checksum.getValue();
  }

  /** Reads a stream to its end in 1 MiB calls, closes it, and returns its length. */
  public static long drain(FSDataInputStream stream) throws IOException {
    try (stream) {
      byte[] buffer = new byte[1 << 20];
      long length = 0;
      for (int count = stream.read(buffer); count >= 0; count = stream.read(buffer)) {
        length += count;
      }
      return length;
    }
  }

  /** Reads the same bytes as {@link #positioned}, as two adjacent ranges. */
  public static byte[] vectored(FSDataInputStream stream, long offset, int length) throws IOException {
    List<FileRange> ranges = new ArrayList<>();
    ranges.add(FileRange.createFileRange(offset, length / 2));
    ranges.add(FileRange.createFileRange(offset + length / 2, length - length / 2));
    stream.readVectored(ranges, ByteBuffer::allocate);
    ByteBuffer bytes = ByteBuffer.allocate(length);
    for (FileRange range : ranges) {
      bytes.put(FutureIO.awaitFuture(range.getData()));
    }
    return bytes.array();
  }
}
