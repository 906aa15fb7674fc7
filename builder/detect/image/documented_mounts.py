"""Read the mounts of the `docker run` commands in an application's manual.

This module performs no I/O.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from builder.detect.application import Application
from builder.detect.docker_and_procfile.compose_file import Mount

MANUAL_PAGE: Final = re.compile(r"(?i)(?:docker/)?readme\.md|(?:docs?/(?:[^/]+/)?)?docker\.md")
RUN_COMMAND: Final = re.compile(r"\b(?:docker|podman) (?:run|create) (?:\\[ \t]*\n|[^\n])*")


def iter_documented_mounts(application: Application) -> Iterator[tuple[str, Mount]]:
    """Yield each mount with its page, for the commands that name the application."""
    name = application.name.lower()
    for page in filter(MANUAL_PAGE.fullmatch, application.texts):
        for command in RUN_COMMAND.findall(application.texts[page]):
            text = re.sub(r"\$\(pwd\)|`pwd`", ".", command).partition("`")[0]
            try:
                words = shlex.split(text.replace("\\", " ").replace("--volume=", "--volume "))
            except ValueError:
                continue
            pairs = list(pairwise(words))
            operands = (word for option, word in pairs if option not in ("-v", "--name", "-e"))
            if not any(
                word.rpartition("/")[2].partition(":")[0].lower() == name for word in operands
            ):
                continue
            for option, value in pairs:
                source, _, rest = value.partition(":")
                target, _, mode = rest.partition(":")
                if option in ("-v", "--volume") and target:
                    kind = "volume" if re.fullmatch(r"\w[\w.-]*", source) else "bind"
                    yield page, Mount(target.rstrip("/"), source, kind, "ro" in mode.split(","))
