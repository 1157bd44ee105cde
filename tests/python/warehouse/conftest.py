from security.conftest import *  # noqa: F403
