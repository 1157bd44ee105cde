package com.qcloud.cos.goosefs.hadoop;

import static com.qcloud.cos.goosefs.hadoop.Fixture.perform;
import static org.apache.hadoop.security.UserGroupInformation.createProxyUser;
import static org.apache.hadoop.security.UserGroupInformation.createRemoteUser;
import static org.apache.hadoop.security.UserGroupInformation.getLoginUser;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertTrue;

import java.io.IOException;
import java.net.URI;
import java.nio.file.Files;
import java.nio.file.Paths;
import java.util.concurrent.TimeUnit;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.security.Credentials;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.security.authentication.util.KerberosName;
import org.apache.hadoop.security.token.Token;
import org.junit.Before;
import org.junit.Test;

/** The masters map rm/* to yarn, and let hive impersonate only ann. The process itself has no ticket. */
public class KerberosTest extends SecuredFixture {
  private static final String REALM_DIRECTORY = System.getProperty("test.realm");
  private static final String RENEWER = "rm/first@EXAMPLE.COM";

  @Before
  public void enableKerberos() {
    conf.set("goosefs.security.authentication.type", "KERBEROS");
    conf.set("hadoop.security.authentication", "kerberos");
    conf.set("hadoop.kerberos.min.seconds.before.relogin", "0");
    UserGroupInformation.setConfiguration(conf);
  }

  @Test
  public void eachSubjectHasItsOwnConnection() throws Exception {
    FileSystem ann = gfs(logIn("ann"));
    assertEquals("ann", nameOf(ann));
    assertEquals("bob", nameOf(gfs(logIn("bob"))));
    assertEquals("yarn", nameOf(gfs(logIn("rm/first"))));
    assertEquals("ann", as(logIn("bob"), () -> nameOf(ann)));
    assertFails("no Kerberos ticket", () -> nameOf(gfs(createRemoteUser("ann"))));
    assertTrue(usesCache(accelerated(logIn("ann"))));
    assertFalse(usesCache(accelerated(createRemoteUser("ann"))));
  }

  /** JuiceFS issue 7515: another component replaces the JVM's login user. */
  @Test
  public void aFileSystemOutlivesTheLoginUser() throws Exception {
    UserGroupInformation original = getLoginUser();
    UserGroupInformation.setLoginUser(logIn("ann"));
    FileSystem ann = gfs(getLoginUser());
    UserGroupInformation.setLoginUser(original);
    assertEquals("ann", nameOf(ann));
  }

  @Test
  public void proxyUsersNeedARuleAndOwnTheirTokens() throws Exception {
    FileSystem ann = gfs(createProxyUser("ann", logIn("hive")));
    assertEquals("ann", nameOf(ann));
    assertFails("may not impersonate", () -> nameOf(gfs(createProxyUser("bob", logIn("hive")))));
    assertFails("may not impersonate", () -> nameOf(gfs(createProxyUser("ann", logIn("bob")))));
    Token<?> token = ann.getDelegationToken(RENEWER);
    assertEquals("hive", token.decodeIdentifier().getUser().getRealUser().getUserName());
    assertEquals("ann", nameOf(gfs(task("ann", token))));
  }

  @Test
  public void aConfiguredKeytabServesUsersWithoutCredentials() throws Exception {
    conf.set("goosefs.security.kerberos.client.keytab.file", keytab("hive"));
    assertEquals("hive", nameOf(gfs(getLoginUser())));
    assertEquals("ann", nameOf(gfs(createRemoteUser("ann"))));
    assertEquals("bob", nameOf(gfs(logIn("bob"))));
    assertFails("may not impersonate", () -> nameOf(gfs(createRemoteUser("bob"))));
  }

  /** JuiceFS pull request 5554: checking for a Kerberos login locks out tasks, which have only a token. */
  @Test
  public void aTaskUsesItsTokenButCannotObtainAnother() throws Exception {
    Credentials credentials = new Credentials();
    Token<?> token = accelerated(logIn("ann")).addDelegationTokens(RENEWER, credentials)[0];
    assertEquals(0, gfs(logIn("ann")).addDelegationTokens(RENEWER, credentials).length);
    assertEquals("ann", nameOf(gfs(task("ann", token))));
    assertTrue(usesCache(accelerated(task("ann", token))));
    assertFails("AccessControlException", () -> gfs(task("ann", token)).getDelegationToken(RENEWER));
    assertFails("only for its owner", () -> nameOf(gfs(task("bob", token))));
  }

  @Test
  public void onlyTheRenewerRenews() throws Exception {
    Token<?> token = gfs(logIn("ann")).getDelegationToken(RENEWER);
    DelegationTokenIdentifier identifier = (DelegationTokenIdentifier) token.decodeIdentifier();
    assertEquals(TimeUnit.DAYS.toMillis(7), identifier.getMaxDate() - identifier.getIssueDate());
    assertTrue(token.isManaged());
    assertFalse(gfs(logIn("ann")).getDelegationToken(null).isManaged());

    Configuration resourceManager = new Configuration();
    assertFails("Kerberos needs TLS", () -> token.renew(resourceManager));
    resourceManager.set(CA_FILE, conf.get(CA_FILE));
    long expiry = as(logIn("rm/second"), () -> token.renew(resourceManager));
    assertTrue(expiry > identifier.getIssueDate() + TimeUnit.DAYS.toMillis(1) && expiry < identifier.getMaxDate());
    assertFails("AccessControlException", () -> as(logIn("bob"), () -> token.renew(conf)));
    assertFails("AccessControlException", () -> cancel("bob", token));
    cancel("rm/first", token);
    assertFails("InvalidToken", () -> as(logIn("rm/first"), () -> token.renew(conf)));
  }

  @Test
  public void aTaskFallsBackWhenItsTokenEndsAndPicksUpTheNextOne() throws Exception {
    conf.set(Settings.PREFIX + "retry.interval", "200ms");
    Token<?> token = gfs(logIn("ann")).getDelegationToken(RENEWER);
    UserGroupInformation task = task("ann", token);
    FileSystem gfs = gfs(task);
    FileSystem accelerated = accelerated(task);
    assertTrue(usesCache(accelerated));
    cancel("ann", token);
    Fixture.eventually(() -> !usesCache(accelerated));
    assertFails("LoginRefusedException", () -> Fixture.eventually(() -> gfs.exists(newPath())));
    task.addToken(gfs(logIn("ann")).getDelegationToken(RENEWER));
    Fixture.eventually(() -> usesCache(accelerated));
    assertEquals("ann", nameOf(gfs));
  }

  @Test
  public void aJobStartsOnAcceleratedPathsWhileTheCacheIsDown() throws Exception {
    conf.set("goosefs.user.master.polling.timeout", "3s");
    perform("kill");
    try {
      assertEquals(0, accelerated(logIn("ann")).addDelegationTokens(RENEWER, new Credentials()).length);
      assertFails("no master can be reached", () -> gfs(logIn("ann")).getDelegationToken(RENEWER));
    } finally {
      perform("start");
    }
  }

  /** Alluxio issue 14002: token collection fails on an authority that is not a single host. */
  @Test
  public void theServiceNameIgnoresTheFormOfTheUri() throws Exception {
    conf.set("goosefs.master.rpc.addresses", "m2:1,m1:1");
    for (String uri : new String[] {"gfs:///", "gfs://m2:1/", "gfs://m1/", "gfs://m1:1;m2:1/"}) {
      assertEquals("gfs://m1:1,m2:1", FileSystem.newInstance(URI.create(uri), conf).getCanonicalServiceName());
    }
  }

  @Test
  public void expiredTicketsAreReplacedFromAKeytabOrAfterKinit() throws Exception {
    FileSystem byKeytab = gfs(logIn("brief"));
    assertEquals("brief", nameOf(byKeytab));
    perform("kinit bob 15s");
    FileSystem byCache = gfs(UserGroupInformation.getUGIFromTicketCache(REALM_DIRECTORY + "/cache", null));
    assertEquals("bob", nameOf(byCache));
    perform("await_expiry");
    perform("restart");
    assertEquals("brief", nameOf(byKeytab));
    assertFails("has expired; run kinit", () -> nameOf(byCache));
    perform("kinit bob 1d");
    assertEquals("bob", nameOf(byCache));
  }

  @Test
  public void anUnreachableKdcClockSkewAndAWrongPrincipalAreNamed() throws Exception {
    FileSystem ann = gfs(logIn("ann"));
    try {
      perform("pause_kdc");
      assertFails("cannot reach the KDC (it does not respond)", () -> nameOf(ann));
      perform("stop_kdc");
      assertFails("cannot reach the KDC", () -> nameOf(ann));
      perform("start_kdc +1h");
      assertFails("synchronise them with NTP", () -> nameOf(ann));
    } finally {
      perform("stop_kdc");
      perform("start_kdc");
    }
    assertEquals("ann", nameOf(ann));
    conf.set("goosefs.security.kerberos.unified.instance.name", "typo");
    assertFails("does not know the master's principal (goosefs/typo", () -> nameOf(gfs(logIn("ann"))));
  }

  @Test
  public void hadoopAgreesWithTheTableOfRules() throws IOException {
    for (String line : Files.readAllLines(Paths.get(System.getProperty("test.rules")))) {
      if (!line.startsWith("#")) {
        String[] columns = line.split(" +", 3);
        assertEquals(line, columns[1], shortName(columns[0], columns[2]));
      }
    }
  }

  private static String shortName(String principal, String rules) {
    try {
      KerberosName.setRules(rules);
      return new KerberosName(principal).getShortName();
    } catch (IOException | IllegalArgumentException | IndexOutOfBoundsException e) {
      return "-";
    }
  }

  private void cancel(String principal, Token<?> token) throws Exception {
    as(logIn(principal), () -> {
      token.cancel(conf);
      return null;
    });
  }

  static UserGroupInformation logIn(String principal) throws IOException {
    return UserGroupInformation.loginUserFromKeytabAndReturnUGI(principal, keytab(principal));
  }

  private static String keytab(String principal) {
    return REALM_DIRECTORY + "/" + principal.replace('/', '_') + ".keytab";
  }

  /** Returns a user as YARN and Spark create it for a task. */
  static UserGroupInformation task(String name, Token<?> token) {
    UserGroupInformation user = createRemoteUser(name);
    user.addToken(token);
    return user;
  }
}
