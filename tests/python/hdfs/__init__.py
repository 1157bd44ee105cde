"""hdfs:// namespaces, against a real MiniDFSCluster."""
