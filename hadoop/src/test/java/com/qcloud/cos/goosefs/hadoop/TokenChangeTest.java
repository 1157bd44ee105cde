package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertArrayEquals;

import java.io.OutputStream;
import java.util.concurrent.Callable;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.io.Text;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.token.Token;
import org.junit.Test;

/** The cluster's delegation tokens lapse within seconds unless they are renewed. */
public class TokenChangeTest extends SecuredFixture {
  private static final int HALF = 2 * Fixture.MIB;

  private volatile Token<?> renewed;

  @Test
  public void aStreamContinuesWithTheNextTokenOrNamesTheOldOne() throws Exception {
    conf.set("goosefs.security.authentication.type", "KERBEROS");
    conf.set("hadoop.security.authentication", "kerberos");
    UserGroupInformation.setConfiguration(conf);
    UserGroupInformation ann = KerberosTest.logIn("ann");
    keepRenewing(ann);
    FileSystem owner = gfs(ann);
    renewed = owner.getDelegationToken("ann");
    UserGroupInformation task = KerberosTest.task("ann", renewed);
    Path file = newPath();
    byte[] data = Fixture.data(2 * HALF);
    OutputStream refreshed = gfs(task).create(file);
    OutputStream forgotten = gfs(KerberosTest.task("ann", renewed)).create(newPath());
    refreshed.write(data, 0, HALF);
    forgotten.write(data, 0, HALF);
    Fixture.perform("await_uploads 2");

    renewed = owner.getDelegationToken("ann");
    // Under another alias, the new token does not displace the old one.
    task.addToken(new Text("next"), renewed);
    Fixture.perform("await_uploads 0");
    refreshed.write(data, HALF, HALF);
    refreshed.close();
    assertArrayEquals(data, Fixture.drain(owner.open(file)));
    assertFails("because it was not renewed", forgotten::close);
  }

  private void keepRenewing(UserGroupInformation renewer) {
    Callable<Long> renew = () -> renewed == null ? 0L : as(renewer, () -> renewed.renew(conf));
    Executors.newSingleThreadScheduledExecutor(Session.DAEMONS)
        .scheduleWithFixedDelay(() -> new FutureTask<>(renew).run(), 0, 1, TimeUnit.SECONDS);
  }
}
