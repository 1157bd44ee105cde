package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertNull;

import java.io.IOException;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.junit.Test;

/** Counts the calls of a store, with a clock that the test sets. */
public class TaskStatusesTest {
  private static final Path FILE = new Path("s3a://bucket/table/part.parquet");
  private static final String MAPPED = "/lake/table/part.parquet";
  private static final long SECOND_NANOS = TimeUnit.SECONDS.toNanos(1);

  private long nowNanos;
  private int requests;
  private final TaskStatuses statuses = new TaskStatuses(() -> nowNanos);

  /** A status as S3A and CosN return it. */
  public static final class Tagged extends FileStatus {
    private static final long serialVersionUID = 1L;

    Tagged() {
      super(1, false, 1, 1, 1, FILE);
    }

    public String getETag() {
      return "tag";
    }
  }

  @Test
  public void theSecondStartsWithTheRequestAndAReuseDoesNotExtendIt() throws IOException {
    statuses.get("task", FILE, MAPPED, () -> {
      nowNanos += SECOND_NANOS / 2;
      return new Tagged();
    });
    nowNanos = SECOND_NANOS - 1;
    get("task");
    assertEquals(0, requests);
    nowNanos = SECOND_NANOS;
    get("task");
    assertEquals(1, requests);
  }

  @Test
  public void aChangeDuringTheRequestDiscardsItsResponse() throws IOException {
    statuses.get("task", FILE, MAPPED, () -> {
      statuses.forget(MAPPED);
      return new Tagged();
    });
    get("task");
    assertEquals(1, requests);
  }

  @Test
  public void onlyAChangeOfTheFileOrOfAParentEndsTheReuse() throws IOException {
    get("task");
    for (String path : new String[] {"/tab", "/table/other.parquet", "/table/_temporary", "/lake/table2"}) {
      statuses.forget(path);
      get("task");
    }
    assertEquals(1, requests);
    for (String path : new String[] {"/", "/table", "/table/part.parquet", "/lake", MAPPED}) {
      requests = 0;
      statuses.forget(path);
      get("task");
      assertEquals(path, 1, requests);
    }
  }

  @Test
  public void aFullTableDropsItsOldestStatus() throws IOException {
    for (int task = 0; task <= TaskStatuses.LOOKUPS_MAX; task++) {
      get("task " + task);
    }
    requests = 0;
    get("task 1");
    assertEquals(0, requests);
    get("task 0");
    assertEquals(1, requests);
  }

  @Test
  public void aStatusThatItsCallerHasChangedIsNotReused() throws IOException {
    get("task").setPath(new Path("viewfs:///part.parquet"));
    assertEquals(FILE, get("task").getPath());
  }

  @Test
  public void aStatusWithoutAnEtagIsNotReused() throws IOException {
    statuses.get("task", FILE, MAPPED, () -> new FileStatus(1, false, 1, 1, 1, FILE));
    get("task");
    assertEquals(1, requests);
  }

  @Test
  public void thereIsNoTaskWithoutSpark() {
    assertNull(SparkTask.currentAttempt());
  }

  private FileStatus get(String reader) throws IOException {
    return statuses.get(reader, FILE, MAPPED, () -> {
      requests++;
      return new Tagged();
    });
  }
}
