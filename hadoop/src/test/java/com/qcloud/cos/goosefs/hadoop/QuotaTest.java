package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertThrows;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import org.junit.Test;

/** The namespace writes with MUST_CACHE, and may hold 1,000 unevictable bytes. */
public class QuotaTest extends Fixture {
  @Test
  public void aWriteBeyondTheLimitIsAQuotaException() throws IOException {
    write("fits", data(600));
    for (int length : new int[] {600, 8 << 20}) {
      IOException thrown = assertThrows(QuotaExceededException.class, () -> write("refused" + length, data(length)));
      assertTrue(thrown.getMessage(), thrown.getMessage().contains("unevictable limit is 1000B"));
    }
  }
}
