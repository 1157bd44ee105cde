package com.qcloud.cos.goosefs.hadoop;

import static org.junit.Assert.assertEquals;

import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.security.UserGroupInformation;
import org.junit.Test;

/** The token file holds an OIDC token, which is replaced while the JVM runs. */
public class OidcTest extends SecuredFixture {
  @Test
  public void anOpenFileSystemUsesTheNextToken() throws Exception {
    conf.set("goosefs.security.token.file", System.getProperty("test.token"));
    FileSystem gfs = gfs(UserGroupInformation.getLoginUser());
    assertEquals("idp_ann", nameOf(gfs));

    Fixture.perform("issue bob");
    Path directory;
    do {
      directory = newPath();
      gfs.mkdirs(directory);
    } while ("idp_ann".equals(gfs.getFileStatus(directory).getOwner()));
    assertEquals("idp_bob", nameOf(gfs));
  }
}
