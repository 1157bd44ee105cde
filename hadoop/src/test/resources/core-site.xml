<?xml version="1.0"?>
<!-- FsShell requires this file. -->
<configuration/>
