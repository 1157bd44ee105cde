package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.InvocationHandler;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Proxy;
import java.util.Arrays;
import java.util.List;
import java.util.function.Function;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.s3a.api.RequestFactory;

/**
 * Watches the requests that S3A builds. Its committers, multipart uploader and bulk delete change the bucket without
 * calling the file system's methods, but all use its request factory.
 *
 * <p>Methods are matched by name, because their signatures depend on the releases of Hadoop and the AWS SDK.
 */
final class S3ARequests implements InvocationHandler {
  private static final List<String> KEYED_CHANGES =
      Arrays.asList("newMultipartUploadRequest", "newPutObjectRequest", "newDeleteObjectRequest");

  private final RequestFactory factory;
  private final Accelerator accelerator;
  private final Function<String, Path> pathOfKey;

  private S3ARequests(RequestFactory factory, Accelerator accelerator, Function<String, Path> pathOfKey) {
    this.factory = factory;
    this.accelerator = accelerator;
    this.pathOfKey = pathOfKey;
  }

  static RequestFactory watch(RequestFactory factory, Accelerator accelerator, Function<String, Path> pathOfKey) {
    return (RequestFactory) Proxy.newProxyInstance(RequestFactory.class.getClassLoader(),
        new Class<?>[] {RequestFactory.class}, new S3ARequests(factory, accelerator, pathOfKey));
  }

  @Override
  public Object invoke(Object proxy, Method method, Object[] arguments) throws Throwable {
    try {
      inspect(method.getName().replace("Builder", ""), arguments);
      return method.invoke(factory, arguments);
    } catch (IOException e) {
      throw new UncheckedIOException(e);
    } catch (InvocationTargetException e) {
      throw e.getCause();
    }
  }

  private void inspect(String request, Object[] arguments) throws IOException, ReflectiveOperationException {
    if (KEYED_CHANGES.contains(request)) {
      checkChange(arguments[0]);
    } else if ("newCompleteMultipartUploadRequest".equals(request)) {
      checkChange(arguments[0]);
      accelerator.completingUpload(pathOfKey.apply((String) arguments[0]));
    } else if ("newBulkDeleteRequest".equals(request)) {
      for (Object object : (List<?>) arguments[0]) {
        boolean isFirstSdk = object.getClass().getName().startsWith("com.amazonaws.");
        checkChange(object.getClass().getMethod(isFirstSdk ? "getKey" : "key").invoke(object));
      }
    }
  }

  /** Allows directory markers: after a write, S3A may delete those of all parents, in whichever namespace. */
  private void checkChange(Object key) throws IOException {
    if (key instanceof String && !((String) key).endsWith("/")) {
      Path path = pathOfKey.apply((String) key);
      accelerator.rejectIfExclusive(path,
          "a direct change of the bucket (by an S3A committer, the multipart uploader or bulk delete)");
      accelerator.changing(path);
    }
  }
}
