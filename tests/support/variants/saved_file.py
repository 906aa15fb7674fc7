"""One kind of file, and what Stead makes of it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from steadlib.errors import SteadError
from tests.support.variants.forms import Writer

Answer = tuple[Any, Sequence[str]]  # what is made of the file, and what is said about it


@dataclass(frozen=True, kw_only=True)
class SavedFile:
    """`read` gets the folder with the file and those `beside` it; a refusal is a SteadError.

    `empty`: whether an empty file is a valid one. `named`: whether tools find it by exactly this
    name.
    """

    name: str
    text: str
    read: Callable[[Path], Answer]
    beside: Mapping[str, str] = field(default_factory=dict)
    empty: bool = False
    named: bool = True
    writer: Writer = Writer.PERSON

    def answer(self, folder: Path, data: bytes, name: str = "") -> Answer | SteadError:
        """Save the file in a new folder, and read it."""
        for path, content in {
            **{path: text.encode() for path, text in self.beside.items()},
            name or self.name: data,
        }.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_bytes(content)
        try:
            return self.read(folder)
        except SteadError as refusal:
            return refusal
