"""The fixtures of secured clusters and stores."""

from security.conftest import *  # noqa: F403
