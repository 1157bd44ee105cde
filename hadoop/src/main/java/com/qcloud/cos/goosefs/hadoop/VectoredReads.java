package com.qcloud.cos.goosefs.hadoop;

import java.io.EOFException;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.concurrent.ArrayBlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.function.IntFunction;
import org.apache.hadoop.fs.FileRange;
import org.apache.hadoop.util.LambdaUtils;

/** Reads ranges concurrently. A class of its own, because Hadoop before 3.3.5 has no FileRange. */
final class VectoredReads {
  private static final int THREADS = 32;
  /** When this many ranges are waiting, the caller reads further ones itself. */
  private static final int QUEUE_LENGTH = 1024;
  private static final ThreadPoolExecutor POOL = new ThreadPoolExecutor(THREADS, THREADS, 1, TimeUnit.MINUTES,
      new ArrayBlockingQueue<>(QUEUE_LENGTH), Session.DAEMONS, new ThreadPoolExecutor.CallerRunsPolicy());

  static {
    POOL.allowCoreThreadTimeOut(true);
  }

  private VectoredReads() {}

  static void start(Source source, List<? extends FileRange> ranges, IntFunction<ByteBuffer> allocate)
      throws EOFException {
    for (FileRange range : validate(ranges, source.length())) {
      ByteBuffer buffer = allocate.apply(range.getLength());
      buffer.limit(range.getLength());
      CompletableFuture<ByteBuffer> result = new CompletableFuture<>();
      range.setData(result);
      POOL.execute(() -> LambdaUtils.eval(result, () -> {
        source.read(range.getOffset(), buffer.duplicate(), Source.Access.VECTORED);
        return buffer;
      }));
    }
  }

  static long bytes(List<? extends FileRange> ranges) {
    return ranges.stream().mapToLong(FileRange::getLength).sum();
  }

  /** Returns the ranges in file order. Hadoop's own helper for this differs between releases. */
  private static List<FileRange> validate(List<? extends FileRange> ranges, long fileLength) throws EOFException {
    List<FileRange> sorted = new ArrayList<>(ranges);
    sorted.sort(Comparator.comparingLong(FileRange::getOffset));
    long end = 0;
    for (FileRange range : sorted) {
      if (range.getOffset() < 0 || range.getOffset() > fileLength - range.getLength()) {
        throw new EOFException(range + " is outside the file of " + fileLength + " bytes");
      }
      if (range.getLength() < 0 || range.getOffset() < end) {
        throw new IllegalArgumentException(range + " has a negative length or overlaps another range");
      }
      end = range.getOffset() + range.getLength();
    }
    return sorted;
  }
}
