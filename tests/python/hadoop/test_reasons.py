"""A refusal's cause decides the Java exception, whatever the file's name."""

from hadoop import junit


def test_a_file_name_does_not_change_the_exception(cluster, proxy):
    # The first directory of a key is the code with which the store refuses it.
    for code in ["InvalidRequest", "InvalidObjectState", "KeyTooLongError"]:
        proxy.refuse(("PutObject", "CopyObject"), f"{code}/?*", status=400, code=code)
    junit.run(["ReasonsTest"], {"uri": f"gfs://{cluster.address}/", "directory": "/data"})
