"""Choose the main program of an application that contains several programs."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath

from builder.detect.application import Application
from builder.detect.port import LISTENING_CODE
from steadlib.errors import PlanError


def choose_program(
    application: Application,
    candidates: Sequence[str],
    *,
    noun: str,
    preferred: Sequence[str] = (),
    texts: Sequence[str] = (),
) -> str:
    """Return the candidate that should run as the service.

    If there are several, prefer one with a `preferred` or conventional name, and then the only one
    whose source code listens on a port. Raise PlanError if the choice is still ambiguous.

    `texts` holds the source code of each candidate. `noun` names the candidates in the error.
    """
    if len(candidates) == 1:
        return candidates[0]
    names = [name.lower() for name in (*preferred, "server", "web", "api") if name]
    for name in names:
        for candidate in candidates:
            if PurePosixPath(candidate).name.lower() == name:
                return candidate
    servers = [
        candidate
        for candidate, text in zip(candidates, texts, strict=False)
        if LISTENING_CODE.search(text)
    ]
    if len(servers) == 1:
        return servers[0]
    raise PlanError(
        application.name,
        f"cannot determine which of {len(candidates)} {noun} is the service: "
        f"{', '.join(sorted(candidates))}",
        next="specify the program in a Procfile, for example web: NAME",
    )
