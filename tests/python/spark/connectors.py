"""Settings that point Hadoop's connectors, and the matching namespaces, at a store on loopback."""

from stores.s3 import ACCESS_KEY, REGION, SECRET_KEY

PACKAGE = "com.qcloud.cos.goosefs.hadoop"
ACCELERATION = "goosefs.user.client.transparent_acceleration"
MASTERS = "goosefs.master.rpc.addresses"

BARE = {
    "fs.cosn.impl": "org.apache.hadoop.fs.CosFileSystem",
    "fs.AbstractFileSystem.cosn.impl": "org.apache.hadoop.fs.CosN",
    "fs.s3a.impl": "org.apache.hadoop.fs.s3a.S3AFileSystem",
    "fs.AbstractFileSystem.s3a.impl": "org.apache.hadoop.fs.s3a.S3A",
}


def accelerated(master: str) -> dict[str, str]:
    """Returns the settings in docs/use/spark.md."""
    return {
        MASTERS: master,
        "fs.cosn.impl": f"{PACKAGE}.CosNFileSystem",
        "fs.AbstractFileSystem.cosn.impl": f"{PACKAGE}.CosN",
        "fs.s3a.impl": f"{PACKAGE}.S3AFileSystem",
        "fs.AbstractFileSystem.s3a.impl": f"{PACKAGE}.S3A",
        "fs.gfs.impl": f"{PACKAGE}.FileSystem",
        "fs.AbstractFileSystem.gfs.impl": f"{PACKAGE}.GooseFileSystem",
    }


def same_store(uri: str, path: str = "/data") -> dict[str, str]:
    """Returns the setting which says that a job's S3 proxy and the namespace's lead to one store.

    Their COS proxies have one endpoint already.
    """
    return {f"{ACCELERATION}.aliases": f"{uri}={path}"} if uri.startswith("s3a:") else {}


def connector_settings(scheme: str, port: int) -> dict[str, str]:
    """Returns a job's settings for the store. Read-ahead keeps its defaults."""
    if scheme == "s3a":
        return _access(scheme, port)
    return _access(scheme, port) | {
        # The default upload buffer fails on Java 17, and upload checks need COS's CRC-64 header.
        "fs.cosn.upload.buffer": "non_direct_memory",
        "fs.cosn.upload.buffer.size": str(128 << 20),
        "fs.cosn.upload.checks.enabled": "false",
        "fs.cosn.maxRetries": "1",
    }


def namespace_flags(scheme: str, port: int) -> list[str]:
    """Returns the flags of `ns create`."""
    return [
        f"--{'secret' if value in (ACCESS_KEY, SECRET_KEY) else 'attribute'}={key}={value}"
        for key, value in _access(scheme, port).items()
    ]


def _access(scheme: str, port: int) -> dict[str, str]:
    # Always name the credentials provider: the default chains include instance metadata.
    if scheme == "s3a":
        return {
            "fs.s3a.aws.credentials.provider": "org.apache.hadoop.fs.s3a.SimpleAWSCredentialsProvider",
            "fs.s3a.access.key": ACCESS_KEY,
            "fs.s3a.secret.key": SECRET_KEY,
            "fs.s3a.endpoint": f"http://127.0.0.1:{port}",
            "fs.s3a.endpoint.region": REGION,
            "fs.s3a.path.style.access": "true",
        }
    return {
        "fs.cosn.credentials.provider": "org.apache.hadoop.fs.auth.SimpleCredentialProvider",
        "fs.cosn.userinfo.secretId": ACCESS_KEY,
        "fs.cosn.userinfo.secretKey": SECRET_KEY,
        "fs.cosn.bucket.endpoint_suffix": "localhost",
        "fs.cosn.useHttps": "false",
        "fs.cosn.http.proxy.ip": "127.0.0.1",
        "fs.cosn.http.proxy.port": str(port),
    }
