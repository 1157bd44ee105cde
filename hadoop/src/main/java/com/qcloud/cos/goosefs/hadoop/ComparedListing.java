package com.qcloud.cos.goosefs.hadoop;

import java.io.Closeable;
import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Iterator;
import java.util.List;
import java.util.NoSuchElementException;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.RemoteIterator;

/** Iterates over a connector's listing, and has each batch of entries compared before it returns them. */
final class ComparedListing<T extends FileStatus> implements RemoteIterator<T>, Closeable {
  /** Batches start small, because some callers need only the first entry. */
  private static final int BATCH_MIN = 16;
  private static final int BATCH_MAX = 1024;

  /** Corrects what the master and this JVM know about the listed files. */
  interface Comparison {
    void run(List<? extends FileStatus> batch) throws IOException;
  }

  private final RemoteIterator<T> store;
  private final Comparison comparison;
  private final List<T> uncompared = new ArrayList<>();
  private Iterator<T> compared = Collections.emptyIterator();
  private int batchSize = BATCH_MIN;

  ComparedListing(RemoteIterator<T> store, Comparison comparison) {
    this.store = store;
    this.comparison = comparison;
  }

  @Override
  public boolean hasNext() throws IOException {
    if (!compared.hasNext()) {
      while (uncompared.size() < batchSize && store.hasNext()) {
        uncompared.add(store.next());
      }
      comparison.run(uncompared);
      compared = new ArrayList<>(uncompared).iterator();
      uncompared.clear();
      batchSize = Math.min(batchSize * 4, BATCH_MAX);
    }
    return compared.hasNext();
  }

  @Override
  public T next() throws IOException {
    if (!hasNext()) {
      throw new NoSuchElementException("no more entries in the listing");
    }
    return compared.next();
  }

  @Override
  public void close() throws IOException {
    if (store instanceof Closeable) {
      ((Closeable) store).close();
    }
  }
}
