package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.contract.AbstractContractContentSummaryTest;
import org.apache.hadoop.fs.contract.AbstractContractUnbufferTest;
import org.apache.hadoop.fs.contract.AbstractContractVectoredReadTest;
import org.apache.hadoop.fs.contract.AbstractFSContract;

/** The suites that Hadoop 2 lacks. Java 8 could not load the others if they shared an outer class with these. */
public final class RecentContracts {
  private RecentContracts() {}

  public static class UnbufferSuite extends AbstractContractUnbufferTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contracts.Contract(conf);
    }
  }

  public static class VectoredReadSuite extends AbstractContractVectoredReadTest {
    public VectoredReadSuite(String bufferType) {
      super(bufferType);
    }

    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contracts.Contract(conf);
    }
  }

  public static class ContentSummarySuite extends AbstractContractContentSummaryTest {
    @Override
    protected AbstractFSContract createContract(Configuration conf) {
      return new Contracts.Contract(conf);
    }
  }
}
