package com.qcloud.cos.goosefs.hadoop;

import java.util.Arrays;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.contract.AbstractBondedFSContract;
import org.apache.hadoop.fs.contract.AbstractContractAppendTest;
import org.apache.hadoop.fs.contract.AbstractContractCreateTest;
import org.apache.hadoop.fs.contract.AbstractContractDeleteTest;
import org.apache.hadoop.fs.contract.AbstractContractGetFileStatusTest;
import org.apache.hadoop.fs.contract.AbstractContractMkdirTest;
import org.apache.hadoop.fs.contract.AbstractContractOpenTest;
import org.apache.hadoop.fs.contract.AbstractContractRenameTest;
import org.apache.hadoop.fs.contract.AbstractContractRootDirectoryTest;
import org.apache.hadoop.fs.contract.AbstractContractSeekTest;
import org.apache.hadoop.fs.contract.AbstractContractSetTimesTest;
import org.apache.hadoop.fs.contract.AbstractFSContract;
import org.apache.hadoop.fs.contract.ContractOptions;

/** Hadoop's file-system contract suites on gfs://. */
public final class Contracts {
  private Contracts() {}

  static final class Contract extends AbstractBondedFSContract implements ContractOptions {
    private static final String[] OPTIONS = {
        CREATE_VISIBILITY_DELAYED, IS_CASE_SENSITIVE, REJECTS_SEEK_PAST_EOF, RENAME_RETURNS_FALSE_IF_DEST_EXISTS,
        RENAME_RETURNS_FALSE_IF_SOURCE_MISSING, SUPPORTS_APPEND, SUPPORTS_BLOCK_LOCALITY, SUPPORTS_GETFILESTATUS,
        SUPPORTS_POSITIONED_READABLE, SUPPORTS_SEEK, SUPPORTS_SETTIMES, SUPPORTS_STRICT_EXCEPTIONS, SUPPORTS_UNBUFFER,
        SUPPORTS_UNIX_PERMISSIONS, TEST_ROOT_TESTS_ENABLED, VECTOR_IO_EARLY_EOF_CHECK,
    };

    Contract(Configuration conf) {
      super(conf);
      conf.set("fs.contract.test.fs.gfs", Fixture.URI_OF_CLUSTER.toString());
      Arrays.stream(OPTIONS).forEach(option -> conf.setBoolean(FS_CONTRACT_KEY + option, true));
    }

    @Override
    public String getScheme() {
      return "gfs";
    }

    @Override
    public Path getTestPath() {
      return new Path(Fixture.DIRECTORY);
    }
  }

  public static class CreateSuite extends AbstractContractCreateTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class AppendSuite extends AbstractContractAppendTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class OpenSuite extends AbstractContractOpenTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class SeekSuite extends AbstractContractSeekTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class MkdirSuite extends AbstractContractMkdirTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class DeleteSuite extends AbstractContractDeleteTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class RenameSuite extends AbstractContractRenameTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class GetFileStatusSuite extends AbstractContractGetFileStatusTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class RootDirectorySuite extends AbstractContractRootDirectoryTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }

  public static class SetTimesSuite extends AbstractContractSetTimesTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contract(conf);
    }
  }
}
