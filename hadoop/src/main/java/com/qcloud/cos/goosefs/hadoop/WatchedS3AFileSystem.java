package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.fs.s3a.api.RequestFactory;

/**
 * Installs {@link S3ARequests}, from Hadoop 3.3.2 on.
 *
 * <p>Reflection does not initialise a class, so it can precede the stand-in for RequestFactory. It resolves the types
 * of a class's own methods, but not those of inherited protected ones. The override therefore has this superclass.
 */
abstract class WatchedS3AFileSystem extends org.apache.hadoop.fs.s3a.S3AFileSystem {
  abstract Accelerator accelerator();

  @Override
  protected RequestFactory createRequestFactory() {
    return S3ARequests.watch(super.createRequestFactory(), accelerator(), this::keyToQualifiedPath);
  }
}
