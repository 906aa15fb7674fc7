"""A test case that pairs a sample file with the function that parses it."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from steadlib.errors import SteadError
from tests.support.variants.forms import Writer

ParseResult = tuple[Any, Sequence[str]]  # The parsed value and any warnings.


@dataclass(frozen=True, kw_only=True)
class SavedFile:
    """A sample input file and its parser.

    `read` receives the directory that contains this file and `other_files`, and raises SteadError
    to reject the file. `has_fixed_name` is true if Stead looks the file up by its exact name.
    """

    name: str
    text: str
    read: Callable[[Path], ParseResult]
    other_files: Mapping[str, str] = field(default_factory=dict)
    may_be_empty: bool = False
    has_fixed_name: bool = True
    writer: Writer = Writer.PERSON

    def save_and_parse(self, folder: Path, data: bytes, name: str = "") -> ParseResult | SteadError:
        """Save `data` in a new directory, parse it, and return the result or the error."""
        for path, content in {
            **{path: text.encode() for path, text in self.other_files.items()},
            name or self.name: data,
        }.items():
            (folder / path).parent.mkdir(parents=True, exist_ok=True)
            (folder / path).write_bytes(content)
        try:
            return self.read(folder)
        except SteadError as error:
            return error
