"""Find the values of an imported .env file that are unfit for production."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from builder.plan.private_names import is_example
from hart.config import dotenv
from hart.config.secret_names import DEVELOPMENT, is_credential
from steadlib.errors import SteadError
from steadlib.files import read_text
from steadlib.limits import TOML_MAX

LOCAL_HOSTS: Final = re.compile(
    r"(?:DJANGO_)?ALLOWED_HOSTS=(?:localhost|127\.0\.0\.1|0\.0\.0\.0|\[?::1\]?|[ ,.])*"
)


def find_unfit(values: Mapping[str, str], directory: Path) -> list[str]:
    """Return the keys of development settings, and of credentials from a directory's examples."""
    samples: set[tuple[str, str]] = set()
    for path in directory.glob("*"):
        if is_example(path.name):
            with suppress(SteadError):
                samples.update(dotenv.read(read_text(path, limit=TOML_MAX)).values.items())

    def is_unfit(name: str, value: str) -> bool:
        if value and (name, value) in samples and is_credential(name, value):
            return True
        return any(pattern.fullmatch(f"{name}={value}") for pattern in (DEVELOPMENT, LOCAL_HOSTS))

    return [key for key, value in values.items() if is_unfit(key.removeprefix("env."), value)]
