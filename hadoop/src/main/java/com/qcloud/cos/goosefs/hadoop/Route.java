package com.qcloud.cos.goosefs.hadoop;

/** The place of a connector's path in GooseFS. */
final class Route {
  /** How the connector's endpoint compares with the namespace's. Different ones may still name one server. */
  enum StoreMatch { SAME, UNKNOWN, DIFFERENT }

  final String path;
  /** The name of the namespace, or "/" for the root store. */
  final String namespace;
  final long mountId;
  /** Whether the namespace's freshness is a duration or {@code never}. */
  final boolean hasExplicitFreshness;
  /** Whether the master may choose the version of a file. Otherwise the connector must supply it. */
  final boolean isTrusted;
  final StoreMatch store;

  Route(Response response) {
    path = response.text();
    namespace = response.text();
    mountId = response.number();
    hasExplicitFreshness = response.flag();
    isTrusted = response.flag();
    store = StoreMatch.valueOf(response.text());
  }
}
