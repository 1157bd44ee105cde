import java.io.BufferedReader;
import java.io.File;
import java.io.FileOutputStream;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.io.OutputStream;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.hadoop.conf.Configuration;
import org.apache.hadoop.fs.FSDataOutputStream;
import org.apache.hadoop.fs.FileStatus;
import org.apache.hadoop.fs.FileSystem;
import org.apache.hadoop.fs.Path;
import org.apache.hadoop.fs.permission.FsPermission;
import org.apache.hadoop.hdfs.HdfsConfiguration;
import org.apache.hadoop.hdfs.MiniDFSCluster;
import org.apache.hadoop.hdfs.MiniDFSNNTopology;
import org.apache.hadoop.security.Groups;

/**
 * Runs a MiniDFSCluster for hdfs.py until standard input closes. Each input line is a command with tab-separated
 * arguments, and is answered by one line that starts with "ok" or "error".
 */
public final class MiniDfs {
  private final Map<String, FSDataOutputStream> appending = new HashMap<>();
  private final MiniDFSCluster cluster;
  private final FileSystem fs;

  /** Arguments: the data directory, the client's configuration directory, and the DataNode and NameNode counts. */
  public static void main(String[] arguments) throws Exception {
    PrintStream out = new PrintStream(System.out, true, "UTF-8");
    System.setOut(System.err);
    try {
      MiniDfs dfs = new MiniDfs(
          new File(arguments[0]), new File(arguments[1]), Integer.parseInt(arguments[2]), Integer.parseInt(arguments[3]));
      out.println("ok\t" + dfs.fs.getUri());
      BufferedReader in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
      for (String line = in.readLine(); line != null; line = in.readLine()) {
        try {
          out.println("ok\t" + dfs.run(line.split("\t")));
        } catch (Exception error) {
          out.println("error\t" + error.toString().replace('\n', ' '));
        }
      }
    } catch (Throwable error) {
      error.printStackTrace();
    }
    Runtime.getRuntime().halt(0);
  }

  private MiniDfs(File data, File confDirectory, int datanodes, int namenodes) throws Exception {
    Configuration conf = new HdfsConfiguration();
    conf.addResource(new Path(new File(confDirectory, "core-site.xml").toURI()));
    // The JVM has one group mapping, which keeps the settings of its first use.
    Groups.getUserToGroupsMappingService(conf);
    MiniDFSNNTopology topology = MiniDFSNNTopology.simpleSingleNN(0, 0);
    if (namenodes > 1) {
      topology = MiniDFSNNTopology.simpleHATopology(namenodes);
    }
    // By default, a test cluster never syncs its edit log to disk.
    cluster = new MiniDFSCluster.Builder(conf, data)
        .nnTopology(topology).numDataNodes(datanodes).skipFsyncForTesting(false).build();
    cluster.waitActive();

    Configuration site = new Configuration(false);
    site.set("fs.defaultFS", "hdfs://127.0.0.1:" + cluster.getNameNodePort(0));
    if (namenodes > 1) {
      cluster.transitionToActive(0);
      List<String> names = new ArrayList<>();
      for (int index = 0; index < namenodes; index++) {
        names.add("nn" + index);
        site.set("dfs.namenode.rpc-address.minidfs.nn" + index, "127.0.0.1:" + cluster.getNameNodePort(index));
      }
      site.set("fs.defaultFS", "hdfs://minidfs");
      site.set("dfs.nameservices", "minidfs");
      site.set("dfs.ha.namenodes.minidfs", String.join(",", names));
      site.set("dfs.client.failover.proxy.provider.minidfs",
          "org.apache.hadoop.hdfs.server.namenode.ha.ConfiguredFailoverProxyProvider");
    }
    try (OutputStream file = new FileOutputStream(new File(confDirectory, "hdfs-site.xml"))) {
      site.writeXml(file);
    }
    Configuration client = new Configuration(conf);
    site.forEach(entry -> client.set(entry.getKey(), entry.getValue()));
    fs = FileSystem.newInstance(client);
  }

  private Object run(String[] words) throws Exception {
    Path path = new Path(null, null, words[1]);
    switch (words[0]) {
      case "write":
        try (OutputStream file = fs.create(path)) {
          return Files.copy(new File(words[2]).toPath(), file);
        }
      case "read":
        try (InputStream file = fs.open(path); OutputStream local = new FileOutputStream(words[2])) {
          return file.transferTo(local);
        }
      case "append":
        if (!appending.containsKey(words[1])) {
          appending.put(words[1], fs.exists(path) ? fs.append(path) : fs.create(path));
        }
        Files.copy(new File(words[2]).toPath(), appending.get(words[1]));
        if (Boolean.parseBoolean(words[3])) {
          appending.get(words[1]).hflush();
        }
        return "";
      case "close":
        appending.remove(words[1]).close();
        return "";
      case "list":
        List<String> names = new ArrayList<>();
        for (FileStatus child : fs.listStatus(path)) {
          names.add(child.getPath().getName() + (child.isDirectory() ? "/" : ""));
        }
        return String.join("\t", names);
      case "stat":
        FileStatus status = fs.getFileStatus(path);
        return String.format("%s\t%s\t%o", status.getOwner(), status.getGroup(), status.getPermission().toShort());
      case "chown":
        fs.setOwner(path, words[2], words[3]);
        fs.setPermission(path, new FsPermission(Short.parseShort(words[4], 8)));
        return "";
      case "mkdir":
        return fs.mkdirs(path);
      case "delete":
        return fs.delete(path, true);
      case "stop-namenode":
        cluster.shutdownNameNode(Integer.parseInt(words[1]));
        return "";
      case "observe":
        cluster.transitionToObserver(Integer.parseInt(words[1]));
        return "";
      case "stop-datanode":
        return cluster.stopDataNode(Integer.parseInt(words[1])) != null;
      case "transfers":
        return cluster.getDataNodes().stream().mapToInt(node -> node.getMetrics().getDataNodeActiveXceiverCount()).sum();
      case "replication":
        return fs.getFileStatus(path).getReplication();
      case "activate":
        cluster.transitionToActive(Integer.parseInt(words[1]));
        return "";
      default:
        throw new IllegalArgumentException("unknown command " + words[0]);
    }
  }
}
