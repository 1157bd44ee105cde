package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertThrows;

import java.io.IOException;
import java.io.OutputStream;
import org.apache.hadoop.fs.InvalidRequestException;
import org.apache.hadoop.fs.Path;
import org.junit.Test;
import org.junit.function.ThrowingRunnable;

/** The reason of a refusal decides the exception. The store refuses files in directories named after its codes. */
public class ReasonsTest extends Fixture {
  /** All but the first contain a phrase from which clients up to 0.3.0 infer the reason. */
  private static final String[] NAMES = {
      "plain", "the store is full: no", "the store denied access: no", "a: it or one of its parents is not a directory",
  };

  @Test
  public void aRefusalWithoutASpecialReasonIsAPlainException() throws IOException {
    checkRefusals("InvalidRequest", IOException.class);
  }

  @Test
  public void anArchivedObjectIsADenialByTheStore() throws IOException {
    checkRefusals("InvalidObjectState", StoreDeniedException.class);
  }

  @Test
  public void aKeyThatIsTooLongIsAnInvalidRequest() throws IOException {
    checkRefusals("KeyTooLongError", InvalidRequestException.class);
  }

  private void checkRefusals(String code, Class<? extends IOException> expected) throws IOException {
    fs.mkdirs(new Path(DIRECTORY, code));
    for (String fileName : NAMES) {
      Path source = write(fileName, data(1));
      Path target = new Path(DIRECTORY + "/" + code + "/" + fileName);
      assertThrowsExactly(expected, () -> fs.rename(source, target));
      assertThrowsExactly(expected, () -> {
        try (OutputStream out = fs.create(target)) {
          out.write(1);
        }
      });
    }
  }

  private static void assertThrowsExactly(Class<? extends IOException> expected, ThrowingRunnable call) {
    IOException thrown = assertThrows(IOException.class, call);
    assertEquals(thrown.getMessage(), expected, thrown.getClass());
  }
}
