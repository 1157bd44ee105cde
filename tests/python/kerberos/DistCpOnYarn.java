import java.security.PrivilegedExceptionAction;
import java.util.Arrays;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.security.UserGroupInformation;
import org.apache.hadoop.tools.DistCp;
import org.apache.hadoop.tools.OptionsParser;
import org.apache.hadoop.yarn.conf.YarnConfiguration;
import org.apache.hadoop.yarn.server.MiniYARNCluster;

/** Runs one DistCp job on a MiniYARNCluster. The site files on the class path configure both. */
public final class DistCpOnYarn {
  /** Arguments: the submitter's principal and keytab, and then those of DistCp. */
  public static void main(String[] arguments) {
    try {
      Configuration yarn = new YarnConfiguration();
      // The servers of a MiniYARNCluster do not log in by themselves.
      UserGroupInformation.loginUserFromKeytab(
          yarn.get(YarnConfiguration.RM_PRINCIPAL), yarn.get(YarnConfiguration.RM_KEYTAB));
      MiniYARNCluster cluster = new MiniYARNCluster("yarn", 1, 1, 1);
      cluster.init(yarn);
      cluster.start();
      try {
        String[] options = Arrays.copyOfRange(arguments, 2, arguments.length);
        Configuration conf = new Configuration(cluster.getConfig());
        // Without a history server, the client takes the job's result from the ResourceManager.
        conf.set("mapreduce.jobhistory.address", "");
        PrivilegedExceptionAction<?> copy = () -> new DistCp(conf, OptionsParser.parse(options)).execute();
        UserGroupInformation.loginUserFromKeytabAndReturnUGI(arguments[0], arguments[1]).doAs(copy);
      } finally {
        // This also ends the containers.
        cluster.stop();
      }
    } catch (Throwable error) {
      error.printStackTrace();
      Runtime.getRuntime().halt(1);
    }
    Runtime.getRuntime().halt(0);
  }
}
