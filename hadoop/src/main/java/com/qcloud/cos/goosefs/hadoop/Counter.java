package com.qcloud.cos.goosefs.hadoop;

import java.util.Arrays;
import java.util.Iterator;
import java.util.concurrent.atomic.LongAdder;
import org.apache.hadoop.fs.GlobalStorageStatistics;
import org.apache.hadoop.fs.StorageStatistics;

/** Bytes read, by source. The totals appear in Hadoop's global storage statistics under "goosefs". */
enum Counter {
  CACHED("goosefs_bytes_cached", "BytesReadCached"),
  FETCHED("goosefs_bytes_fetched", "BytesReadFetched"),
  FALLBACK("goosefs_bytes_fallback", "BytesReadFallback");

  final String statistic;
  final String metric;
  final LongAdder total = new LongAdder();

  Counter(String statistic, String metric) {
    this.statistic = statistic;
    this.metric = metric;
  }

  static void register() {
    GlobalStorageStatistics.INSTANCE.put(Totals.NAME, Totals::new);
  }

  private static final class Totals extends StorageStatistics {
    static final String NAME = "goosefs";

    Totals() {
      super(NAME);
    }

    @Override
    public Iterator<LongStatistic> getLongStatistics() {
      return Arrays.stream(values()).map(each -> new LongStatistic(each.statistic, each.total.sum())).iterator();
    }

    @Override
    public Long getLong(String key) {
      return Arrays.stream(values()).filter(each -> each.statistic.equals(key))
          .map(each -> each.total.sum()).findAny().orElse(null);
    }

    @Override
    public boolean isTracked(String key) {
      return getLong(key) != null;
    }

    @Override
    public void reset() {
      Arrays.stream(values()).forEach(each -> each.total.reset());
    }
  }
}
