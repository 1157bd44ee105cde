package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.Locale;
import org.apache.hadoop.fs.FileUtil;

/** Loads the native library and declares its methods. A timeout of 0 means none. */
final class Native {
  private static final ThreadLocal<Boolean> DEFERS_INTERRUPTS = ThreadLocal.withInitial(() -> false);
  private static final String DIRECTORY_PROPERTY = "goosefs.native.dir";
  private static final IOException LOAD_FAILURE = load();

  private Native() {}

  static void checkLoaded() throws IOException {
    if (LOAD_FAILURE != null) {
      throw new IOException(LOAD_FAILURE.getMessage(), LOAD_FAILURE.getCause());
    }
  }

  static native long allocate() throws IOException;

  static native void close(long handle);

  /** Fills a handle with a reference to {@code login}. */
  static native void storeLogin(long handle, Login login) throws IOException;

  static native byte[] call(long handle, long timeoutMs, byte[] request) throws IOException;

  /**
   * Reads exactly {@code length} bytes into the array, or else the direct buffer. Returns how many were cached.
   * They are a part of the application's read, which ends at {@code readEnd}.
   */
  static native long read(long handle, long timeoutMs, long position, long readEnd, boolean readsAhead,
      byte[] array, ByteBuffer direct, int offset, int length) throws IOException;

  static native void write(long handle, byte[] data) throws IOException;

  /** Runs a call to its end. An interrupt stays pending until then. */
  static <T> T uninterruptibly(IoCall<T> call) throws IOException {
    DEFERS_INTERRUPTS.set(true);
    try {
      return call.call();
    } finally {
      DEFERS_INTERRUPTS.remove();
    }
  }

  /** Polled by native code while it waits. */
  private static boolean isInterrupted() {
    return Thread.currentThread().isInterrupted() && !DEFERS_INTERRUPTS.get();
  }

  private static IOException load() {
    String platform = System.getProperty("os.name").toLowerCase(Locale.ROOT)
        + "-" + System.getProperty("os.arch").replace("amd64", "x86_64");
    String directory = System.getProperty(DIRECTORY_PROPERTY, System.getProperty("java.io.tmpdir"));
    try (InputStream library = Native.class.getResourceAsStream("/native/" + platform + "/libgoosefs_hadoop.so")) {
      if (library == null) {
        return new IOException("the GooseFS JAR has no native library for " + platform + "; build it on that platform");
      }
      // The JVM refuses to load one file into two class loaders, so each gets a copy.
      java.nio.file.Path parent = Files.createTempDirectory(Paths.get(directory).toAbsolutePath(), "goosefs");
      java.nio.file.Path copy = parent.resolve("libgoosefs_hadoop.so");
      try {
        Files.copy(library, copy);
        System.load(copy.toString());
      } finally {
        FileUtil.fullyDelete(parent.toFile());
      }
      return null;
    } catch (IOException | LinkageError | SecurityException e) {
      return new IOException("cannot load the GooseFS native library (" + e + "); use a JAR built for this system, or"
          + " set the system property " + DIRECTORY_PROPERTY + " to a writable directory that allows execution", e);
    }
  }
}
