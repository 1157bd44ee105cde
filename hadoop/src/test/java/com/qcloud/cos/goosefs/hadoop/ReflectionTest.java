package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertTrue;

import org.junit.Test;

/** Needs S3A, and a JVM in which no class of the client has been initialised. */
public class ReflectionTest {
  @Test
  public void theS3aClassCanBeInspectedBeforeItsFirstUse() throws ClassNotFoundException {
    Class<?> type = Class.forName("com.qcloud.cos.goosefs.hadoop.S3AFileSystem", false, getClass().getClassLoader());
    assertTrue(type.getDeclaredMethods().length > 0);
    assertTrue(type.getDeclaredFields().length > 0);
    assertTrue(type.getMethods().length > 0);
  }
}
