"""Find the values of an imported .env file that are unfit for production."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.config import dotenv
from hart.config.secret_names import DEVELOPMENT, is_credential
from stead.clones import run_git
from steadlib.errors import SteadError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX

PLACEHOLDER: Final = re.compile(r"(?i)(?:change|replace)[-_ ]?(?:me|this)")
LOCAL_HOSTS: Final = re.compile(
    r"(?:DJANGO_)?ALLOWED_HOSTS=(?:localhost|example\.com|127\.0\.0\.1|0\.0\.0\.0|\[?::1\]?|[ ,.])*"
)


def _read_examples(directory: Path) -> Iterator[str]:
    """Yield the texts of the example files, also of those in the last commit."""
    from builder.plan.private_names import is_example  # Commands load without the builder.

    for path in directory.glob("*"):
        if is_example(path.name):
            with suppress(SteadError):
                yield read_text(path, limit=TOML_MAX)
    for name in run_git(directory, "ls-tree", "--name-only", "HEAD").text.splitlines():
        if is_example(name):
            yield run_git(directory, "show", f"HEAD:./{name}").text


def find_unfit(values: Mapping[str, str], directory: Path) -> list[str]:
    """Return the keys of development settings, and of credentials from a directory's examples."""
    samples = {
        item for text in _read_examples(directory) for item in dotenv.read(text).values.items()
    }

    def is_unfit(name: str, value: str) -> bool:
        is_sample = (name, value) in samples or PLACEHOLDER.match(value)
        if value and is_sample and is_credential(name, value):
            return True
        return any(pattern.fullmatch(f"{name}={value}") for pattern in (DEVELOPMENT, LOCAL_HOSTS))

    return [key for key, value in values.items() if is_unfit(key.removeprefix("env."), value)]
