apiVersion: v2
name: goosefs
description: A distributed cache and file system for object stores
type: application
version: 0.8.0
appVersion: 0.8.0
kubeVersion: ">=1.28.0-0"
keywords: [cache, csi, s3, storage]
