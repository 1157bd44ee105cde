from fuse.conftest import start_mount  # noqa: F401
from s3.conftest import *  # noqa: F403
