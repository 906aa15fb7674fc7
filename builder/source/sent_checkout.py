"""Describe the checkout whose files a remote builder has received without their repository.

The description lies beside the received directory, where no step can package it. It takes the place
of Git, so that the build treats each file as a build on the user's machine would.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from steadlib.errors import FormatError
from steadlib.files import translate_os_errors

CHECKOUT_SUFFIX: Final = ".stead-checkout"


class SentCheckout(msgspec.Struct, frozen=True, kw_only=True):
    """The facts about the received files, by their relative paths.

    Attributes:
        tracked: The files that Git tracks.
        withheld: The `.env` files that were sent without their secrets, with the names of those.
    """

    tracked: tuple[str, ...] = ()
    withheld: dict[str, tuple[str, ...]] = {}


def list_tracked_files(directory: Path) -> list[Path]:
    """Return the received files below a directory that Git tracks on the user's machine."""
    top, checkout = _find_checkout(directory)
    return [path for name in checkout.tracked if (path := top / name).is_relative_to(directory)]


def read_withheld_secrets(directory: Path) -> dict[Path, tuple[str, ...]]:
    """Return the names of the variables that each received `.env` file lacks."""
    top, checkout = _find_checkout(directory)
    return {top / name: variables for name, variables in checkout.withheld.items()}


def _find_checkout(directory: Path) -> tuple[Path, SentCheckout]:
    """Return the received directory that contains another, and a description that may be empty."""
    for top in (directory, *directory.parents):
        file = Path(f"{top}{CHECKOUT_SUFFIX}")
        with translate_os_errors(file):
            if not file.is_file():
                continue
            try:
                return top, msgspec.json.decode(file.read_bytes(), type=SentCheckout)
            except msgspec.DecodeError as error:
                raise FormatError(str(file), f"is damaged: {error}", next="delete it") from error
    return directory, SentCheckout()
