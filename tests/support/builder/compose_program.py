"""Provide the pinned Docker Compose to the tests that use the `compose_program` fixture."""

import os
from functools import cache
from pathlib import Path

from builder.conda.tools import provide_program
from builder.detect.docker_and_procfile.compose_program import PINNED
from builder.source.scheme import FetchContext
from steadlib.errors import SteadError
from tests.support.build_cache import build_once


@cache
def obtain_compose() -> Path | SteadError:
    """Return the program from the tests' cache, or the reason why it cannot be downloaded."""

    def download(entry: Path) -> None:
        context = FetchContext(plan_dir=entry, cache=entry / "cache", environ=os.environ)
        (entry / PINNED.name).hardlink_to(provide_program(PINNED, context))

    try:
        return build_once("compose", lambda: [repr(PINNED)], download) / PINNED.name
    except SteadError as error:
        return error
