"""Resolve the variables of a Compose model without copying a private or an example value.

Only the files in Git, and the defaults in a reference, provide values. Other files provide names,
and samples that show what a variable is for.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Mapping, Sequence

from msgspec import Struct

from builder.detect.docker_and_procfile.compose_env_file import iter_templates, read_values
from builder.detect.docker_and_procfile.interpolation import interpolate
from builder.plan.private_names import EXAMPLE_WORD, is_example


class EnvFiles(Struct, frozen=True):
    """The texts of an application's public and private files, by their paths."""

    public: Mapping[str, str]
    private: Mapping[str, str]

    def read_samples(self, path: str) -> Mapping[str, str]:
        """Return the values of a private .env file, or else those of its example."""
        examples = {
            re.sub(r"[._-]", "", EXAMPLE_WORD.sub("", name)): text
            for name, text in self.public.items()
            if is_example(posixpath.basename(name))
        }
        default_path = posixpath.join(posixpath.dirname(path), ".env")
        names = (re.sub(r"[._-]", "", name) for name in (path, default_path))
        example = next(filter(None, map(examples.get, names)), "")
        return read_values(self.private.get(path) or self.public.get(path) or example)

    def has_values(self, path: str) -> bool:
        return path in self.public and not EXAMPLE_WORD.search(posixpath.basename(path))


class Value(Struct, frozen=True):
    """A variable's value. If it `is_unset`, the text is empty or has unresolved references.

    `override` is the value that a private file puts in place of a declared default.
    """

    text: str
    is_unset: bool = False
    override: str | None = None


class Variables:
    """The variables of the .env files that apply to a service. The first file takes precedence."""

    def __init__(self, files: EnvFiles, paths: Sequence[str]) -> None:
        self.values: dict[str, str] = {}
        self.private: dict[str, str] = {}
        self.samples: dict[str, str] = {}
        for path in paths:
            self.samples = {**files.read_samples(path), **self.samples}
            private = read_values(files.private.get(path, ""))
            self.private = {**private, **self.private, **self.values}
            values: dict[str, str] = {}
            text = files.public[path] if files.has_values(path) else ""
            for name, template in iter_templates(text):
                value = self.resolve(name, template, values)
                if value.is_unset:
                    values.pop(name, None)
                else:
                    values[name] = value.text
            self.values = values | self.values

    def expand(self, text: str) -> str:
        return interpolate(text, self.values)

    def resolve(self, name: str, template: str | None, earlier: Mapping[str, str]) -> Value:
        """Return a variable's value. Without a template, Compose passes its own variable on.

        `earlier` holds the further variables that a line of an env file can refer to.
        """
        missing: set[str] = set()
        source = f"${{{name}}}" if template is None else template
        values = {**earlier, **self.values}
        text = interpolate(source, values, missing)
        if missing:
            return Value("" if template is None else text, is_unset=True)
        if not text and "$" in source and self.samples.get(name):
            return Value("", is_unset=True)
        actual = interpolate(source, values | self.private)
        return Value(text, override=None if actual == text else actual)

    def is_overridden(self, text: str) -> bool:
        """Return whether a private file replaces a default in the text."""
        unset: set[str] = set()
        declared = interpolate(text, self.values, unset)
        private = {name: value for name, value in self.private.items() if name not in unset}
        return declared != interpolate(text, self.values | private)
