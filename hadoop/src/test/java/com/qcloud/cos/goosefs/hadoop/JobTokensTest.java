package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertTrue;

import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.junit.Test;

/** The life of a job's token. Uses only APIs of Hadoop 2.10. */
public class JobTokensTest extends SecuredFixture {
  @Test
  public void anAcceleratedPathGivesOneTokenThatTasksUseAndItsRenewerRenews() throws Exception {
    conf.set("goosefs.security.authentication.type", "KERBEROS");
    conf.set("hadoop.security.authentication", "kerberos");
    UserGroupInformation.setConfiguration(conf);
    UserGroupInformation ann = KerberosTest.logIn("ann");
    FileSystem driver = accelerated(ann);
    Credentials credentials = new Credentials();
    Token<?> token = driver.addDelegationTokens("ann", credentials)[0];
    assertEquals(0, driver.addDelegationTokens("ann", credentials).length);
    assertEquals("ann", nameOf(gfs(KerberosTest.task("ann", token))));
    assertTrue(usesCache(accelerated(KerberosTest.task("ann", token))));
    assertTrue(as(ann, () -> token.renew(conf)) > System.currentTimeMillis());
  }
}
