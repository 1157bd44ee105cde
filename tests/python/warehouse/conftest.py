from stores.conftest import *  # noqa: F403
