package com.qcloud.cos.goosefs.hadoop;

import static org.apache.hadoop.security.UserGroupInformation.createProxyUser;
import static org.apache.hadoop.security.UserGroupInformation.createRemoteUser;
import static org.apache.hadoop.security.UserGroupInformation.getLoginUser;
import static org.junit.Assert.assertEquals;
import static org.junit.Assert.assertFalse;
import static org.junit.Assert.assertNull;
import static org.junit.Assert.assertTrue;

import java.io.File;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.junit.Rule;
import org.junit.Test;
import org.junit.rules.TemporaryFolder;

/** The token belongs to hive, who may impersonate only ann. The certificate belongs to bob. */
public class SecuredTest extends SecuredFixture {
  private static final String TOKEN_FILE = "goosefs.security.token.file";
  private static final String TOKEN = System.getProperty("test.token");

  @Rule public final TemporaryFolder folder = new TemporaryFolder();

  @Test
  public void theCredentialNamesTheUser() throws Exception {
    conf.set("goosefs.security.tls.client.certificate.file", System.getProperty("test.certificate"));
    assertEquals("bob", nameOf(gfs(getLoginUser())));
    assertTrue(usesCache(accelerated(getLoginUser())));
    conf.set(TOKEN_FILE, TOKEN);
    assertEquals("hive", nameOf(gfs(getLoginUser())));
    assertTrue(usesCache(accelerated(getLoginUser())));
    assertNull(gfs(getLoginUser()).getCanonicalServiceName());
  }

  @Test
  public void withoutACredentialOnlyAcceleratedPathsWork() throws Exception {
    assertFails("the credential is missing", () -> nameOf(gfs(getLoginUser())));
    assertFalse(usesCache(accelerated(getLoginUser())));
  }

  @Test
  public void anotherUserNeverHasTheRightsOfTheCredential() throws Exception {
    conf.set(TOKEN_FILE, TOKEN);
    Path secret = newPath();
    FileSystem.create(gfs(getLoginUser()), secret, new FsPermission("600")).close();
    assertEquals("ann", nameOf(gfs(createProxyUser("ann", getLoginUser()))));
    assertEquals("hive", nameOf(gfs(createRemoteUser("hive"))));
    assertFails("AccessControlException", () -> gfs(createRemoteUser("ann")).open(secret));
    assertFails("may not impersonate", () -> nameOf(gfs(createRemoteUser("bob"))));
    String account = getLoginUser().getUserName();
    assertFails("may not impersonate", () -> nameOf(gfs(createProxyUser(account, getLoginUser()))));
    assertTrue(usesCache(accelerated(createRemoteUser("ann"))));
    assertFalse(usesCache(accelerated(createRemoteUser("bob"))));
  }

  @Test
  public void aProxyUserKeepsItsNameWhenTheSiteFileTurnsTlsOn() throws Exception {
    File site = folder.newFile("goosefs-site.properties");
    Files.write(site.toPath(), Arrays.asList("goosefs.security.tls.mode=off"));
    conf.setClassLoader(new URLClassLoader(new URL[] {folder.getRoot().toURI().toURL()}));
    FileSystem ann = gfs(createRemoteUser("ann"));
    FileSystem bob = gfs(createRemoteUser("bob"));
    assertEquals("ann", nameOf(ann));
    assertEquals("bob", nameOf(bob));
    Files.write(site.toPath(), Arrays.asList("goosefs.security.tls.mode=connect", TOKEN_FILE + "=" + TOKEN));
    assertFails("may not impersonate", () -> Fixture.eventually(() -> !"bob".equals(nameOf(bob))));
    assertEquals("ann", nameOf(ann));
  }

  @Test
  public void onlyAccessibleNamespacesAreAccelerated() throws Exception {
    conf.set(TOKEN_FILE, TOKEN);
    Response response = Session.acquire(this, conf, null).request("namespaces").call();
    List<String> paths = new ArrayList<>();
    while (response.hasMore()) {
      assertFalse(response.text().isEmpty());
      paths.add(response.text());
    }
    assertTrue(paths.toString(), paths.contains("/public") && !paths.contains("/private"));
  }
}
