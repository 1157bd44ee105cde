import alluxio.AlluxioURI;
import alluxio.client.file.FileInStream;
import alluxio.client.file.FileOutStream;
import alluxio.client.file.FileSystem;
import alluxio.conf.Configuration;
import alluxio.conf.InstancedConfiguration;
import alluxio.conf.PropertyKey;
import alluxio.grpc.CreateDirectoryPOptions;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicLong;

/**
 * The counterpart of {@code bench load-generator} for Alluxio's own client, with the same line protocol.
 *
 * <p>Arguments: {@code STORE_URI PATTERN_FILE}. It mounts the store at /data unless that exists. System properties
 * configure the client. The additional operation {@code client KEY=VALUE} switches to a client with that setting, and
 * {@code client default} switches back.
 */
public final class AlluxioDriver {
  private static final int CHUNK_BYTES = 1 << 20;
  private static final CreateDirectoryPOptions WITH_PARENTS =
      CreateDirectoryPOptions.newBuilder().setRecursive(true).setAllowExists(true).build();
  private static final ExecutorService POOL = Executors.newCachedThreadPool();
  private static final ThreadLocal<byte[]> BUFFER = ThreadLocal.withInitial(() -> new byte[CHUNK_BYTES]);

  private final FileSystem fs;
  private final Pattern pattern;
  private final String operation;
  private final String path;
  private final long files;
  private final long bytes;
  private final long calls;
  private final int inFlight;
  private final int size;
  private final AtomicLong next = new AtomicLong();

  private AlluxioDriver(FileSystem fs, Pattern pattern, String[] words) {
    this.fs = fs;
    this.pattern = pattern;
    operation = words[0];
    path = words[1];
    files = Long.parseLong(words[2]);
    bytes = Long.parseLong(words[3]);
    calls = Long.parseLong(words[4]);
    inFlight = Integer.parseInt(words[5]);
    size = Integer.parseInt(words[6]);
  }

  public static void main(String[] arguments) throws Exception {
    Pattern pattern = new Pattern(Files.readAllBytes(Path.of(arguments[1])));
    FileSystem fs = FileSystem.Factory.create();
    AlluxioURI data = new AlluxioURI("/data");
    if (!fs.exists(data)) {
      fs.mount(data, new AlluxioURI(arguments[0]));
    }
    Map<String, FileSystem> clients = new HashMap<>(Map.of("default", fs));
    System.out.println("ready");
    BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
    for (String line = input.readLine(); line != null; line = input.readLine()) {
      String[] words = line.split(" ");
      if ("client".equals(words[0])) {
        fs = clients.computeIfAbsent(words[1], AlluxioDriver::clientWith);
        System.out.println("ok 0");
        continue;
      }
      try {
        System.out.println("ok " + new AlluxioDriver(fs, pattern, words).time());
      } catch (ExecutionException e) {
        System.out.println("error " + e.getCause().toString().replace('\n', ' '));
      }
    }
    System.exit(0);
  }

  private static FileSystem clientWith(String setting) {
    String[] keyAndValue = setting.split("=");
    PropertyKey key = PropertyKey.fromString(keyAndValue[0]);
    InstancedConfiguration configuration = Configuration.copyGlobal();
    configuration.set(key, key.parseValue(keyAndValue[1]));
    return FileSystem.Factory.create(configuration);
  }

  private double time() throws InterruptedException, ExecutionException {
    List<Callable<Void>> workers = Collections.nCopies(inFlight, this::work);
    long start = System.nanoTime();
    for (Future<Void> worker : POOL.invokeAll(workers)) {
      worker.get();
    }
    return (System.nanoTime() - start) / 1e9;
  }

  private Void work() throws Exception {
    try (FileInStream shared = "random".equals(operation) ? fs.openFile(new AlluxioURI(path + "/0")) : null) {
      for (long i = next.getAndIncrement(); i < calls; i = next.getAndIncrement()) {
        if (shared == null) {
          call(i % Math.max(files, 1));
        } else {
          readAt(shared, i * 2654435761L % (bytes / size) * size);
        }
      }
    }
    return null;
  }

  private void call(long n) throws Exception {
    AlluxioURI file = new AlluxioURI(path + "/" + n);
    switch (operation) {
        case "mkdir":
          fs.createDirectory(new AlluxioURI(path), WITH_PARENTS);
          break;
        case "write":
          write(file, n);
          break;
        case "stat":
          expect(bytes, fs.getStatus(file).getLength(), "bytes");
          break;
        case "list":
          expect(files, fs.listStatus(new AlluxioURI(path)).size(), "entries");
          break;
        case "rename":
          fs.rename(file, new AlluxioURI(path + ".moved/" + n));
          break;
        case "delete":
          fs.delete(file);
          break;
        case "read":
          read(file, n);
          break;
        case "move":
          fs.rename(new AlluxioURI(path), new AlluxioURI(path + ".moved"));
          break;
        default:
          throw new IllegalArgumentException("unknown operation " + operation);
    }
  }

  private void write(AlluxioURI file, long n) throws Exception {
    try (FileOutStream stream = fs.createFile(file)) {
      for (long offset = 0; offset < bytes; offset += CHUNK_BYTES) {
        stream.write(pattern.repeated, pattern.start(n, offset), (int) Math.min(CHUNK_BYTES, bytes - offset));
      }
    }
  }

  private void read(AlluxioURI file, long n) throws Exception {
    byte[] buffer = BUFFER.get();
    long offset = 0;
    try (FileInStream stream = fs.openFile(file)) {
      for (int count = stream.read(buffer); count != -1; count = stream.read(buffer)) {
        pattern.verify(n, offset, buffer, count);
        offset += count;
      }
    }
    expect(bytes, offset, "bytes");
  }

  private void readAt(FileInStream stream, long offset) throws IOException {
    byte[] buffer = BUFFER.get();
    for (int done = 0; done < size; ) {
      int count = stream.positionedRead(offset + done, buffer, 0, Math.min(size - done, CHUNK_BYTES));
      if (count <= 0) {
        throw new IOException(path + "/0 ends at offset " + (offset + done));
      }
      pattern.verify(0, offset + done, buffer, count);
      done += count;
    }
  }

  private void expect(long expected, long found, String unit) throws IOException {
    if (found != expected) {
      throw new IOException(operation + " " + path + ": expected " + expected + " " + unit + ", found " + found);
    }
  }

  /** The contents of all files. The pattern is extended by one chunk, so that no chunk wraps around. */
  private static final class Pattern {
    private final int period;
    private final byte[] repeated;

    Pattern(byte[] pattern) {
      period = pattern.length;
      repeated = new byte[period + CHUNK_BYTES];
      for (int i = 0; i < repeated.length; i++) {
        repeated[i] = pattern[i % period];
      }
    }

    int start(long file, long offset) {
      return (int) ((file * 4099 + offset) % period);
    }

    void verify(long file, long offset, byte[] buffer, int count) throws IOException {
      int start = start(file, offset);
      if (!Arrays.equals(buffer, 0, count, repeated, start, start + count)) {
        throw new IOException("file " + file + " has wrong bytes after offset " + offset);
      }
    }
  }
}
