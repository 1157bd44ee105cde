package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNotSame;
import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.io.InputStream;
import java.io.InterruptedIOException;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** Native failures and concurrent use end in exceptions, and leave the client working. */
public class SafetyTest extends Fixture {
  @Test
  public void aPanicBecomesAnException() throws IOException {
    try (Handle empty = new Handle()) {
      IOException inTask = assertThrows(IOException.class, () -> empty.request("no such operation").call());
      IOException inCaller = assertThrows(IOException.class, () -> Native.call(empty.id, 0, new byte[1]));
      assertTrue(inTask.getMessage().contains("panicked") && inCaller.getMessage().contains("panicked"));
    }
    assertArrayEquals(data(10), read(write("file", data(10))));
  }

  @Test
  public void anInterruptEndsABlockedReadAndTheStreamStaysUsable() throws Exception {
    try (FSDataInputStream in = fs.open(write("file", data(MIB)))) {
      whileBlocked(Thread::interrupt, () -> {
        assertThrows(InterruptedIOException.class, in::read);
        assertTrue(Thread.currentThread().isInterrupted());
      });
      assertArrayEquals(data(MIB), drain(in));
    }
  }

  @Test
  public void closeEndsABlockedRead() throws Exception {
    FSDataInputStream in = fs.open(write("file", data(MIB)));
    whileBlocked(thread -> in.close(),
        () -> assertTrue(assertThrows(IOException.class, in::read).getMessage().contains("closed")));
    assertArrayEquals(data(MIB), read(path("file")));
  }

  @Test
  public void anInterruptedWriteIsNeverCommitted() throws Exception {
    FSDataOutputStream out = fs.create(write("file", data(10)));
    out.write(data(20));
    whileBlocked(Thread::interrupt, () -> assertThrows(InterruptedIOException.class, out::hflush));
    assertThrows(IOException.class, out::close);
    assertArrayEquals(data(10), read(path("file")));
  }

  @Test
  public void anInterruptDoesNotDiscardFlushedData() throws Exception {
    FSDataOutputStream out = fs.create(path("file"));
    out.write(data(20));
    out.hsync();
    FutureTask<Boolean> close = new FutureTask<>(() -> {
      Thread.currentThread().interrupt();
      out.close();
      return Thread.interrupted();
    });
    perform("pause");
    try {
      new Thread(close).start();
      assertThrows(TimeoutException.class, () -> close.get(500, TimeUnit.MILLISECONDS));
    } finally {
      perform("resume");
    }
    assertTrue("the interrupt stays pending", close.get());
    assertArrayEquals(data(20), read(path("file")));
  }

  @Test
  public void closeRacesWithReaders() throws Exception {
    byte[] data = data(100_000);
    Path file = write("file", data);
    ExecutorService pool = Executors.newCachedThreadPool(Session.DAEMONS);
    for (int round = 0; round < 30; round++) {
      FSDataInputStream in = fs.open(file);
      CountDownLatch reads = new CountDownLatch(round);
      Callable<IOException> reader = () -> assertThrows(IOException.class, () -> {
        ByteBuffer buffer = ByteBuffer.allocateDirect(data.length);
        while (true) {
          in.readFully(0, buffer);
          assertEquals(ByteBuffer.wrap(data), buffer.flip());
          reads.countDown();
        }
      });
      List<Future<IOException>> readers = Arrays.asList(pool.submit(reader), pool.submit(reader), pool.submit(reader));
      reads.await();
      in.close();
      for (Future<IOException> each : readers) {
        assertTrue(each.get().getMessage().contains("closed"));
      }
    }
  }

  @Test
  public void streamsKeepReadingWhenOthersHoldTheReadAheadBudget() throws IOException {
    byte[] data = data(MIB / 4);
    Path file = write("file", data);
    List<InputStream> streams = new ArrayList<>();
    for (int index = 0; index < 100; index++) {
      FSDataInputStream in = fs.open(file);
      in.readFully(new byte[70_000]);
      in.readFully(new byte[70_000]);
      streams.add(0, in);
    }
    for (InputStream in : streams) {
      assertEquals(ByteBuffer.wrap(data, 140_000, data.length - 140_000), ByteBuffer.wrap(drain(in)));
    }
  }

  @Test
  public void aSecondClassLoaderGetsItsOwnLibrary() throws Exception {
    Path file = write("file", data(10));
    URL[] jar = {FileSystem.class.getProtectionDomain().getCodeSource().getLocation()};
    ClassLoader hadoopOnly = new ClassLoader(getClass().getClassLoader()) {
      @Override
      protected Class<?> loadClass(String className, boolean resolve) throws ClassNotFoundException {
        if (className.startsWith("com.qcloud.")) {
          throw new ClassNotFoundException(className);
        }
        return super.loadClass(className, resolve);
      }
    };
    try (URLClassLoader loader = new URLClassLoader(jar, hadoopOnly);
        org.apache.hadoop.fs.FileSystem second = loader.loadClass(FileSystem.class.getName())
            .asSubclass(org.apache.hadoop.fs.FileSystem.class).getConstructor().newInstance()) {
      assertNotSame(fs.getClass(), second.getClass());
      second.initialize(URI_OF_CLUSTER, conf);
      assertArrayEquals(data(10), drain(second.open(file)));
      assertThrows(FileNotFoundException.class, () -> second.open(path("missing")));
    }
    assertArrayEquals(data(10), read(file));
  }

  private interface Disturbance {
    void apply(Thread blocked) throws IOException;
  }

  /** Pauses the cluster, runs the call in another thread, and disturbs it once it waits in native code. */
  private static void whileBlocked(Disturbance disturbance, Runnable call) throws Exception {
    FutureTask<Void> task = new FutureTask<>(call, null);
    Thread thread = new Thread(task);
    perform("pause");
    try {
      thread.start();
      eventually(() -> task.isDone() || Arrays.stream(thread.getStackTrace())
          .anyMatch(frame -> frame.getClassName().equals(Native.class.getName())));
      disturbance.apply(thread);
      task.get();
    } finally {
      perform("resume");
    }
  }
}
