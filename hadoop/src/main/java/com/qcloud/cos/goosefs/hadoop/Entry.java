package com.qcloud.cos.goosefs.hadoop;

import java.util.ArrayList;
import java.util.List;
import org.apache.hadoop.fs.BlockLocation;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;

/** The metadata of a file or directory in GooseFS. */
final class Entry {
  final String name;
  final boolean isDirectory;
  final long length;
  /** The CRC32C of the content, or -1 if it is unknown. */
  final long crc32c;
  final long modifiedMs;
  final FsPermission permission;
  private final boolean hasAcl;
  private final long blockBytes;
  private final long accessedMs;
  private final String owner;
  private final String group;
  /** Empty unless locations were requested. */
  private final List<BlockLocation> blocks = new ArrayList<>();

  Entry(Response response) {
    name = response.text();
    isDirectory = response.flag();
    length = response.number();
    blockBytes = response.number();
    modifiedMs = response.number();
    accessedMs = response.number();
    short mode = (short) response.count();
    hasAcl = response.flag();
    permission = hasAcl ? new Acls.Permission(mode) : new FsPermission(mode);
    owner = response.text();
    group = response.text();
    crc32c = response.number();
    for (int left = response.count(); left > 0; left--) {
      blocks.add(readBlock(response));
    }
  }

  /** Describes an empty entry that the master does not have yet. */
  Entry(String name, boolean isDirectory, long blockBytes, long createdMs, FsPermission permission, String owner) {
    this.name = name;
    this.isDirectory = isDirectory;
    this.blockBytes = blockBytes;
    this.permission = permission;
    this.owner = owner;
    hasAcl = false;
    length = 0;
    modifiedMs = createdMs;
    accessedMs = createdMs;
    group = "";
    crc32c = -1;
  }

  FileStatus toStatus(Path path) {
    int replication = isDirectory ? 0 : 1;
    if (!HadoopRelease.IS_HADOOP_3) {
      return new FileStatus(length, isDirectory, replication, blockBytes, modifiedMs, accessedMs, permission, owner,
          group, path);
    }
    return new FileStatus(length, isDirectory, replication, blockBytes, modifiedMs, accessedMs, permission, owner,
        group, null, path, hasAcl, false, false);
  }

  /** Returns the blocks that overlap a range. An empty range selects the block at its start. */
  BlockLocation[] locations(long start, long count) {
    return blocks.stream()
        .filter(block -> block.getOffset() + block.getLength() > start)
        .filter(block -> block.getOffset() - start < Math.max(count, 1))
        .toArray(BlockLocation[]::new);
  }

  private static BlockLocation readBlock(Response response) {
    long offset = response.number();
    long length = response.number();
    String[] hosts = new String[response.count()];
    String[] names = new String[hosts.length];
    for (int index = 0; index < hosts.length; index++) {
      hosts[index] = response.text();
      names[index] = hosts[index] + ":" + response.number();
    }
    return new BlockLocation(names, hosts, offset, length);
  }
}
