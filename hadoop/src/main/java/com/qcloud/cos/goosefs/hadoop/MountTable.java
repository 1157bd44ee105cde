package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.net.URI;
import java.util.Map;
import java.util.TreeMap;
import org.apache.hadoop.fs.Path;

/**
 * One connector's view of the native map from store URIs to GooseFS paths. Paths are qualified.
 *
 * <p>Each method waits for the session's first attempt to load the map, and makes no request of its own.
 */
final class MountTable {
  private final Session session;
  private final Monitor monitor;
  private final String endpoint;

  /** Takes the connector's endpoint, or null if it is unknown. */
  MountTable(Session session, String endpoint) {
    this.session = session;
    this.monitor = session.monitor();
    this.endpoint = endpoint;
  }

  /** Returns whether a master has ever responded. */
  boolean isLoaded() throws IOException {
    return monitor.namespaces() != null;
  }

  /** Returns null if the path is in no namespace. */
  Route resolve(Path path) throws IOException {
    Response response = query("route", path);
    return response.hasMore() ? new Route(response) : null;
  }

  /** Returns the topmost directories of namespaces at or below a path. */
  Map<Path, Route> rootsIn(Path path) throws IOException {
    Map<Path, Route> roots = new TreeMap<>();
    Response response = query("rootsIn", path);
    while (response.hasMore()) {
      String below = response.text();
      roots.put(below.isEmpty() ? path : new Path(path, new Path(null, null, "." + below)), new Route(response));
    }
    return roots;
  }

  /** Records that an object has the same ETag and time in the connector's store and in the namespace's. */
  void confirmStore(Route route) throws IOException {
    session.request("confirmStore").add(endpoint).add(route.mountId).call();
  }

  private Response query(String operation, Path path) throws IOException {
    if (!isLoaded()) {
      return new Response(new byte[0]);
    }
    URI uri = path.toUri();
    return session.request(operation).add(endpoint).add(uri.getScheme() + "://" + uri.getAuthority() + uri.getPath())
        .call();
  }
}
