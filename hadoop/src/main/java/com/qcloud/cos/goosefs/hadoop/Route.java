package com.qcloud.cos.goosefs.hadoop;

/** The place of a connector's path in GooseFS. */
final class Route {
  /** How the connector's endpoint compares with the namespace's. Different ones may still name one server. */
  enum StoreMatch { SAME, UNKNOWN, DIFFERENT }

  /** The namespace's freshness. A duration and {@code never} are explicit, and an unknown one counts as strict. */
  enum Freshness { DEFAULT, EXPLICIT, STRICT }

  final String path;
  /** The name of the namespace, or "/" for the root store. */
  final String namespace;
  final long mountId;
  final Freshness freshness;
  /** Whether the master may choose the version of a file. Otherwise the connector must supply it. */
  final boolean isTrusted;
  final StoreMatch store;

  Route(Response response) {
    path = response.text();
    namespace = response.text();
    mountId = response.number();
    freshness = Freshness.values()[response.count()];
    isTrusted = response.flag();
    store = StoreMatch.valueOf(response.text());
  }

  boolean hasExplicitFreshness() {
    return freshness == Freshness.EXPLICIT;
  }
}
