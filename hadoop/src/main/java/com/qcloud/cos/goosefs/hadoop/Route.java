package com.qcloud.cos.goosefs.hadoop;

/** The place of a connector's path in GooseFS. */
final class Route {
  final String path;
  /** The name of the namespace, or "/" for the root store. */
  final String namespace;
  final long mountId;
  /** Whether the namespace's freshness is a duration or {@code never}. */
  final boolean hasExplicitFreshness;
  /** Whether the master may choose the version of a file. Otherwise the connector must supply it. */
  final boolean isTrusted;
  final boolean isEndpointUnknown;
  /** Whether the connector has another endpoint than the namespace, and may therefore have another store. */
  final boolean isEndpointDifferent;

  Route(Response response) {
    path = response.text();
    namespace = response.text();
    mountId = response.number();
    hasExplicitFreshness = response.flag();
    isTrusted = response.flag();
    isEndpointUnknown = response.flag();
    isEndpointDifferent = response.flag();
  }
}
