from s3.conftest import *  # noqa: F403
