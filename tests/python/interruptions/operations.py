"""The operations that change a store. Each runs in a directory of its own, and its keys are relative to that."""

import base64
import dataclasses
import functools
import hashlib
from collections.abc import Callable

from interruptions.rig import PART_BYTES, Caller, Rig

# Every content has a label in angle brackets, by which the judge finds it in whichever object holds it.
NEW = b"<new>"
# The local files in `$INPUTS`.
INPUTS = {"small": NEW, "large": NEW + bytes(PART_BYTES)}

# Prepares an operation in a directory, and returns the function that starts it.
Prepare = Callable[[Rig, str], Callable[[], Caller]]


@dataclasses.dataclass(frozen=True)
class Operation:
    name: str
    prepare: Prepare
    # The objects that exist beforehand.
    objects: tuple[str, ...] = ()
    # The sources and targets that another program deletes or rewrites, one in each case.
    contested: tuple[str, ...] = ("f",)
    # The keys whose content the caller asks to delete.
    deletes: tuple[str, ...] = ()
    # The key whose content the caller asks to replace, which does not permit leaving the key empty.
    replaces: str | None = None
    # The key that gets `NEW`.
    writes: str | None = None
    # Whether `NEW` is acknowledged before the operation starts.
    is_acknowledged: bool = False
    # For an expiry, the script that removes the rule once the delete has begun, so that a rewrite does not expire too.
    remove_rule: str | None = None
    # The bytes that follow the label of each existing object.
    padding: int = 0

    def old_content(self, key: str) -> bytes:
        # An edit in place overwrites the dots.
        return b"." * len(NEW) + f"<old {key}>".encode() + bytes(self.padding)


def shell(script: str, setup: str | None = None) -> Prepare:
    def prepare(rig: Rig, directory: str) -> Callable[[], Caller]:
        if setup:
            rig.run_script(setup, directory)
        return functools.partial(rig.start_script, script, directory)

    return prepare


def gateway(method: str, target: str, body: str = "", copy_source: str | None = None) -> Prepare:
    """Returns one request to the gateway. `{}` in its arguments stands for the directory."""

    def prepare(rig: Rig, directory: str) -> Callable[[], Caller]:
        data = body.format(directory).encode()
        headers = {"Content-MD5": base64.b64encode(hashlib.md5(data).digest()).decode()}
        if copy_source:
            headers = {"x-amz-copy-source": copy_source.format(directory)}
        return functools.partial(rig.call_gateway, rig.gateway.sign(method, target.format(directory), data, headers))

    return prepare


def complete_upload(rig: Rig, directory: str) -> Callable[[], Caller]:
    at = {"Bucket": "data", "Key": f"{directory}/f"}
    upload = rig.s3.create_multipart_upload(**at)["UploadId"]
    etag = rig.s3.upload_part(**at, UploadId=upload, PartNumber=1, Body=NEW)["ETag"]
    part = f"<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>"
    return gateway("POST", "/data/{}/f?uploadId=" + upload, body)(rig, directory)


FS = "$GOOSEFS fs"
# Unlike a redirection, dd reports a failed `close`.
DD = "dd status=none bs=1M if=$INPUTS/small of=$M/f"
APPEND = f"{DD} conv=notrunc oflag=append"
# Only the process that has created a file may link it.
LINK = """$PYTHON -IS -c 'import os
os.chdir(os.environ["M"])
with open("temporary", "wb") as file: file.write(b"<temporary>")
os.link("temporary", "f")'"""
POSTPONED = "-Dgoosefs.user.file.writetype.default=ASYNC_THROUGH -Dgoosefs.user.file.persistence.initial.wait.time=-1"
BULK_DELETE = "<Delete><Object><Key>{0}/f</Key></Object><Object><Key>{0}/g</Key></Object></Delete>"
TREE = ("src/a", "src/b", "src/_SUCCESS")

# A write-through create is not exclusive in the store: the last writer wins.
create = functools.partial(Operation, replaces="f", writes="f")
overwrite = functools.partial(create, objects=("f",))
change = functools.partial(Operation, objects=("f",), writes="f")
rename = functools.partial(Operation, objects=("f",), contested=("f", "g"))
replace = functools.partial(rename, objects=("f", "g"), replaces="g")
rename_tree = functools.partial(Operation, objects=TREE, contested=("src/a", "dst/a"))
delete = functools.partial(Operation, objects=("f",), deletes=("f",))
delete_tree = functools.partial(Operation, objects=TREE, contested=("src/a",), deletes=TREE)
on_directory = functools.partial(Operation, contested=("d/a",))

OPERATIONS = [
    create("command: create", shell(f"{FS} copyFromLocal $INPUTS/small $D/f")),
    create("command: create in parts", shell(f"{FS} copyFromLocal $INPUTS/large $D/f")),
    rename("command: copy", shell(f"{FS} cp $D/f $D/g"), replaces="g"),
    rename("command: rename", shell(f"{FS} mv $D/f $D/g")),
    rename_tree("command: rename a tree", shell(f"{FS} mv $D/src $D/dst")),
    delete("command: delete", shell(f"{FS} rm $D/f")),
    delete_tree("command: delete a tree", shell(f"{FS} rm -R $D/src")),
    on_directory("command: mkdir", shell(f"{FS} mkdir $D/d")),
    Operation(
        "command: persist",
        shell(f"{FS} persist $D/f", setup=f"{FS} copyFromLocal {POSTPONED} $INPUTS/small $D/f"),
        writes="f",
        is_acknowledged=True,
    ),
    on_directory(
        "command: expire",
        shell(f"{FS} setTtl --action delete $D/d 2s"),
        objects=("d/", "d/a"),
        deletes=("d/a",),
        remove_rule=f"{FS} unsetTtl $D/d",
    ),
    create("mount: create", shell("cp $INPUTS/small $M/f")),
    create("mount: create in parts", shell("cp $INPUTS/large $M/f")),
    Operation("mount: create exclusively", shell(f"{DD} conv=excl"), writes="f"),
    overwrite("mount: overwrite", shell("cp $INPUTS/small $M/f")),
    change("mount: append", shell(APPEND)),
    change("mount: append in parts", shell(APPEND), padding=PART_BYTES),
    change("mount: edit in place", shell(f"{DD} conv=notrunc")),
    Operation("mount: link", shell(LINK)),
    rename("mount: rename", shell("mv -T $M/f $M/g"), replaces="g"),
    replace("mount: rename onto a file", shell("mv -T $M/f $M/g")),
    rename_tree("mount: rename a tree", shell("mv -T $M/src $M/dst")),
    delete("mount: delete", shell("rm $M/f")),
    delete_tree("mount: delete a tree", shell("rm -r $M/src")),
    on_directory("mount: mkdir", shell("mkdir $M/d")),
    on_directory("mount: rmdir", shell("rmdir $M/d"), objects=("d/",)),
    create("gateway: create", gateway("PUT", "/data/{}/f", NEW.decode())),
    overwrite("gateway: overwrite", gateway("PUT", "/data/{}/f", NEW.decode())),
    replace("gateway: copy", gateway("PUT", "/data/{}/g", copy_source="/data/{}/f")),
    overwrite("gateway: complete an upload", complete_upload),
    delete("gateway: delete", gateway("DELETE", "/data/{}/f")),
    delete(
        "gateway: delete in bulk", gateway("POST", "/data?delete", BULK_DELETE), objects=("f", "g"), deletes=("f", "g")
    ),
]
