package com.qcloud.cos.goosefs.hadoop;

import java.io.ByteArrayOutputStream;
import java.io.DataOutputStream;
import java.io.IOException;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.MethodHandles.Lookup;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import org.apache.hadoop.util.VersionInfo;

/** Adapts to the release of Hadoop on the class path. */
final class HadoopRelease {
  private static final ClassLoader LOADER = HadoopRelease.class.getClassLoader();
  private static final int JAVA_8_FORMAT = 52;

  /** Types in the signatures of methods that we override. They are new in Hadoop 3.3.0 and 3.3.2. */
  private static final String[] RECENT_TYPES = {
      "org.apache.hadoop.fs.impl.OpenFileParameters", "org.apache.hadoop.fs.s3a.api.RequestFactory",
  };

  private HadoopRelease() {}

  static void checkSupported() throws IOException {
    if (!has("org.apache.hadoop.fs.FutureDataInputStreamBuilder")) {
      throw new IOException("the GooseFS client needs Hadoop 3.3 or later, but this is Hadoop "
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
   * Defines empty interfaces in place of the types that this release lacks. It never calls the methods that name them,
   * but reflection on a class, as by Py4J or a serializer, fails unless all types in its signatures exist.
   */
  static synchronized void defineMissingTypes() {
    for (String name : RECENT_TYPES) {
      try {
        if (!has(name) && (!name.contains(".s3a.") || has("org.apache.hadoop.fs.s3a.Constants"))) {
          define(name, emptyInterface(name));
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

  /** Returns a class file, as in section 4.1 of the JVM specification. */
  private static byte[] emptyInterface(String name) throws IOException {
    ByteArrayOutputStream bytes = new ByteArrayOutputStream();
    DataOutputStream out = new DataOutputStream(bytes);
    out.writeInt(0xCAFEBABE);
    out.writeInt(JAVA_8_FORMAT);
    // The constant pool: a name (tag 1) and a class (tag 7) for the interface, and the same for its superclass.
    out.writeShort(5);
    int index = 1;
    for (String type : new String[] {name, Object.class.getName()}) {
      out.writeByte(1);
      out.writeUTF(type.replace('.', '/'));
      out.writeByte(7);
      out.writeShort(index);
      index += 2;
    }
    out.writeShort(Modifier.PUBLIC | Modifier.INTERFACE | Modifier.ABSTRACT);
    out.writeShort(2);
    out.writeShort(4);
    // No interfaces, fields, methods or attributes.
    out.writeLong(0);
    return bytes.toByteArray();
  }
}
