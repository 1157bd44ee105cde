package org.apache.hadoop.security.token;

/** Lets the GooseFS client's {@code HadoopRelease} define a type of this package that an old release lacks. */
interface GooseFsAnchor {}
