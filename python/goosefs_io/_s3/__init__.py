"""s3fs with reads from the cache. `adapter` is the entry point."""

# Importing s3fs may import the modules of this package, so it must end before one of them begins.
import s3fs  # noqa: F401
