"""Checks that a library has the private names that its adapter uses. One that lacks any is left alone."""

import inspect
from collections.abc import Mapping, Sequence
from types import ModuleType

from . import _report


class UnsupportedError(Exception):
    """The message completes the phrase "because"."""


def require_functions(owner: object, functions: Mapping[str, Sequence[str]]) -> None:
    """Raises unless each named function has these parameters, in this order. It may have others too."""
    for name, expected in functions.items():
        function = getattr(owner, name, None)
        if not callable(function):
            raise UnsupportedError(f"it has no {name}")
        present = [parameter for parameter in inspect.signature(function).parameters if parameter in expected]
        if present != list(expected):
            raise UnsupportedError(f"its {name} has other parameters")


def report_unsupported(library: ModuleType, oldest: str, cause: Exception) -> None:
    name = library.__name__
    _report.warn_once(
        name,
        f"{name} {getattr(library, '__version__', '')} is not accelerated, because {cause}; "
        f"install {name}>={oldest}, or a newer goosefs-io if {name} is newer than that",
    )
