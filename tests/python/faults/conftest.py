from full_cache.conftest import *  # noqa: F403
from package.staging import stage

stage()
