package com.qcloud.cos.goosefs.hadoop;

import java.io.FileNotFoundException;
import java.io.IOException;
import java.util.NoSuchElementException;
import java.util.SortedMap;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.LocatedFileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.PathFilter;
import org.apache.hadoop.fs.RemoteIterator;
import org.apache.hadoop.fs.permission.FsAction;

/** Iterates over a directory one page at a time, or over a single file. It holds no native resources. */
final class Listing implements RemoteIterator<FileStatus> {
  private final Operations operations;
  private final String directory;
  private final Path shownAs;
  private final boolean located;
  private final PathFilter filter;
  /** Entries that only this client may know yet. They follow those of the master. */
  private final SortedMap<String, Entry> pending;
  private Response page = new Response(new byte[0]);
  /** The name after which the next page starts, or empty after the last page. */
  private String cursor = "";
  private FileStatus next;

  /** Results have paths below {@code shownAs}, and are of type LocatedFileStatus if {@code located} is set. */
  Listing(Operations operations, String path, Path shownAs, boolean located, PathFilter filter) throws IOException {
    this.operations = operations;
    this.directory = path;
    this.shownAs = shownAs;
    this.located = located;
    this.filter = filter;
    pending = operations.pendingEntries(path);
    Entry entry = operations.status(path, located, FsAction.NONE);
    if (!entry.isDirectory) {
      offer(entry, shownAs);
      return;
    }
    try {
      loadPage();
    } catch (FileNotFoundException e) {
      if (pending.isEmpty()) {
        throw e;
      }
    }
  }

  @Override
  public boolean hasNext() throws IOException {
    while (next == null && (page.hasMore() || !cursor.isEmpty() || !pending.isEmpty())) {
      if (page.hasMore() || cursor.isEmpty()) {
        Entry entry = page.hasMore() ? new Entry(page) : pending.get(pending.firstKey());
        pending.remove(entry.name);
        // The prefix keeps a name with a colon from being parsed as a URI scheme.
        offer(entry, new Path(shownAs, new Path(null, null, "./" + entry.name)));
      } else {
        loadPage();
      }
    }
    return next != null;
  }

  @Override
  public FileStatus next() throws IOException {
    if (!hasNext()) {
      throw new NoSuchElementException("no more entries in " + shownAs);
    }
    FileStatus result = next;
    next = null;
    return result;
  }

  private void loadPage() throws IOException {
    page = operations.listPage(directory, cursor, located);
    cursor = page.text();
  }

  private void offer(Entry entry, Path path) {
    if (filter.accept(path)) {
      FileStatus status = entry.toStatus(path);
      next = located ? new LocatedFileStatus(status, entry.locations(0, entry.length)) : status;
    }
  }
}
