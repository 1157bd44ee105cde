package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileChecksum;
import org.apache.hadoop.fs.Path;

/**
 * Withholds checksums from a DistCp job that would compare them with those of another file system.
 *
 * <p>DistCp takes checksums of different algorithms for corruption, but accepts a missing one. Within GooseFS it keeps
 * them, because {@code -update} needs them to notice a change that keeps the length.
 */
final class DistCpChecksums {
  /** From distcp-default.xml, which only DistCp adds to its configuration. */
  private static final String DISTCP_MARKER = "distcp.dynamic.strategy.impl";
  /** Whether this thread's last call returned a source's checksum. DistCp asks for the target's next. */
  private static final ThreadLocal<Boolean> HAS_SOURCE = ThreadLocal.withInitial(() -> false);

  private DistCpChecksums() {}

  /** Returns the checksum, which may be null, of a qualified path if the caller can use it, and otherwise null. */
  static FileChecksum filter(Configuration conf, Path path, FileChecksum checksum) {
    if (conf.get(DISTCP_MARKER) == null || "COMPOSITE_CRC".equals(conf.getTrimmed("dfs.checksum.combine.mode"))) {
      return checksum;
    }
    String target = conf.get("distcp.target.work.path");
    if (target == null) {
      // A local job keeps the file systems that were opened before it was configured.
      return usesHdfs() ? null : checksum;
    }
    if (!target.startsWith(path.toUri().getScheme() + ":")) {
      return null;
    }
    boolean isTarget = path.getName().startsWith(".distcp.tmp.") || isWithin(path, new Path(target));
    boolean hasSource = HAS_SOURCE.get();
    HAS_SOURCE.set(!isTarget && checksum != null);
    return isTarget && !hasSource ? null : checksum;
  }

  private static boolean isWithin(Path path, Path tree) {
    return path != null && (path.equals(tree) || isWithin(path.getParent(), tree));
  }

  @SuppressWarnings("deprecation")
  private static boolean usesHdfs() {
    return FileSystem.getAllStatistics().stream().anyMatch(each -> String.valueOf(each.getScheme()).endsWith("hdfs"));
  }
}
