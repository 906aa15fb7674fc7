"""The depot that commands use by default, which a fleet file can replace."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple


class DefaultDepot(NamedTuple):
    """The depot of a command for which no option or variable names one."""

    url: str
    token: str | None = None
    authority: str = ""  # The PEM certificate of its private CA.


_DEFAULTS: list[DefaultDepot] = []


@contextmanager
def use_default_depot(depot: DefaultDepot) -> Iterator[None]:
    _DEFAULTS.append(depot)
    try:
        yield
    finally:
        _DEFAULTS.pop()


def get_default_depot() -> DefaultDepot | None:
    return _DEFAULTS[-1] if _DEFAULTS else None
