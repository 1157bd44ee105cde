package com.qcloud.cos.goosefs.hadoop;

import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.token.delegation.AbstractDelegationTokenIdentifier;

/** Describes a token to Hadoop and Spark, which schedule renewals by it. Masters need only the token's password. */
public class DelegationTokenIdentifier extends AbstractDelegationTokenIdentifier {
  static final Text KIND = new Text("GOOSEFS_DELEGATION_TOKEN");

  public DelegationTokenIdentifier() {}

  DelegationTokenIdentifier(Response response) {
    super(new Text(response.text()), new Text(response.text()), new Text(response.text()));
    setIssueDate(response.number());
    setMaxDate(response.number());
    long id = response.number();
    setMasterKeyId((int) (id >>> Integer.SIZE));
    setSequenceNumber((int) id);
  }

  @Override
  public Text getKind() {
    return KIND;
  }
}
