package com.qcloud.cos.goosefs.hadoop;

import java.io.IOException;
import java.util.List;

/** The settings that the Java side applies. Native code parses and validates them. */
final class Settings {
  static final String PREFIX = "goosefs.user.client.transparent_acceleration.";
  static final String EXCLUSIVE_NAMESPACES = PREFIX + "exclusive.namespaces";

  final String masters;
  /** The service name of delegation tokens, or null unless the session uses Kerberos. */
  final String tokenService;
  final long blockBytes;
  final boolean publishesFlushes;
  final boolean enabled;
  final boolean rejectsUnmapped;
  final long timeoutMs;
  final long readTimeoutMs;
  final long retryIntervalMs;
  final long refreshIntervalMs;
  final boolean reportsMetrics;
  final long heartbeatIntervalMs;
  final List<String> aliases;
  final List<String> exclusiveNamespaces;

  /** Loads the current values, rereading the site file. */
  Settings(Handle session) throws IOException {
    Response response = session.request("settings").call();
    response.texts().forEach(Log::warnOnce);
    masters = response.text();
    String service = response.text();
    tokenService = service.isEmpty() ? null : service;
    blockBytes = response.number();
    publishesFlushes = response.flag();
    enabled = response.flag();
    rejectsUnmapped = response.flag();
    timeoutMs = response.number();
    readTimeoutMs = response.number();
    retryIntervalMs = response.number();
    refreshIntervalMs = response.number();
    reportsMetrics = response.flag();
    heartbeatIntervalMs = response.number();
    aliases = response.texts();
    exclusiveNamespaces = response.texts();
  }
}
