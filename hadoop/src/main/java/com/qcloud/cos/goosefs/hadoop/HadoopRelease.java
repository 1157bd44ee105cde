package com.qcloud.cos.goosefs.hadoop;

import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStream;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodHandles.Lookup;
import java.lang.reflect.Method;
import java.util.Arrays;
import org.apache.hadoop.fs.FSDataInputStream;
import org.apache.hadoop.io.IOUtils;
import org.apache.hadoop.util.VersionInfo;

/** Adapts to the release of Hadoop on the class path. */
final class HadoopRelease {
  private static final ClassLoader LOADER = HadoopRelease.class.getClassLoader();

  /** Hadoop 3 has umask-aware permissions and attribute flags in a status. */
  static final boolean IS_HADOOP_3 = has("org.apache.hadoop.fs.permission.FsCreateModes");
  static final boolean IS_AT_LEAST_3_3 = has("org.apache.hadoop.fs.FutureDataInputStreamBuilder");
  static final boolean HAS_PATH_CAPABILITIES = has("org.apache.hadoop.fs.PathCapabilities");
  static final boolean HAS_POSITIONED_BUFFER_READS =
      implementsInterface(FSDataInputStream.class, "ByteBufferPositionedReadable");
  static final boolean HAS_TOKEN_ISSUERS =
      implementsInterface(org.apache.hadoop.fs.FileSystem.class, "DelegationTokenIssuer");

  /** Types that our classes extend or name in signatures. Each has a source file in src/main/stand-ins. */
  private static final String[] RECENT_TYPES = {
      "org.apache.hadoop.fs.ByteBufferPositionedReadable",
      "org.apache.hadoop.fs.ClusterStorageCapacityExceededException",
      "org.apache.hadoop.fs.impl.OpenFileParameters",
      "org.apache.hadoop.fs.s3a.api.RequestFactory",
      "org.apache.hadoop.security.token.DelegationTokenIssuer",
  };

  private HadoopRelease() {}

  static void checkSupported() throws IOException {
    if (!has("org.apache.hadoop.fs.StreamCapabilities")) {
      throw new IOException("the GooseFS client needs Hadoop 2.10 or later, but this is Hadoop "
          + VersionInfo.getVersion() + "; upgrade Hadoop, or use the GooseFS S3 gateway");
    }
  }

  static boolean has(String className) {
    try {
      Class.forName(className, false, LOADER);
      return true;
    } catch (ClassNotFoundException e) {
      return false;
    }
  }

  /**
   * Defines stand-ins for the types that this release lacks. A class does not load without its supertypes, and
   * reflection on it, as by Py4J or a serializer, fails unless all types in its signatures exist.
   */
  static synchronized void defineMissingTypes() {
    for (String name : RECENT_TYPES) {
      try {
        if (!has(name) && (!name.contains(".s3a.") || has("org.apache.hadoop.fs.s3a.Constants"))) {
          define(name, standIn(name));
        }
      } catch (IOException | ReflectiveOperationException | LinkageError | RuntimeException e) {
        Log.LOG.debug("Cannot define a stand-in for {}", name, e);
      }
    }
  }

  private static void define(String name, byte[] code) throws ReflectiveOperationException {
    if (has("java.lang.Module")) {
      // From Java 9 on, a class is defined through another class of its package.
      Class<?> anchor = Class.forName(name.substring(0, name.lastIndexOf('.')) + ".GooseFsAnchor", false, LOADER);
      Object lookup = MethodHandles.class.getMethod("privateLookupIn", Class.class, Lookup.class)
          .invoke(null, anchor, MethodHandles.lookup());
      Lookup.class.getMethod("defineClass", byte[].class).invoke(lookup, code);
    } else {
      Method define =
          ClassLoader.class.getDeclaredMethod("defineClass", String.class, byte[].class, int.class, int.class);
      define.setAccessible(true);
      define.invoke(LOADER, name, code, 0, code.length);
    }
  }

  private static byte[] standIn(String name) throws IOException {
    try (InputStream in = LOADER.getResourceAsStream("stand-ins/" + name.replace('.', '/') + ".class.bin")) {
      ByteArrayOutputStream code = new ByteArrayOutputStream();
      IOUtils.copyBytes(in, code, 4096);
      return code.toByteArray();
    }
  }

  /** Unlike {@link #has}, this is not misled by a stand-in. */
  private static boolean implementsInterface(Class<?> type, String simpleName) {
    return Arrays.stream(type.getInterfaces()).anyMatch(each -> each.getSimpleName().equals(simpleName));
  }
}
