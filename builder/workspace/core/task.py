"""The messages that are exchanged with build workers."""

from __future__ import annotations

from pathlib import Path

from msgspec import Struct

from builder.execution.options import Options
from builder.outputs.summary import BuildSummary
from hart.ident import Ident
from steadlib.errors import SteadError


class Task(Struct, frozen=True, kw_only=True):
    """A request to build one plan.

    `releases` lists the releases built for its direct and indirect dependencies, which may need to
    be installed. `is_needed` is true if other plans depend on this one.
    """

    plan: Ident
    context: Path
    options: Options
    releases: tuple[Ident, ...]
    is_needed: bool = False


class Step(Struct, frozen=True, kw_only=True):
    """A notification that a build has started a step."""

    plan: Ident
    name: str


class Failure(Struct, frozen=True, kw_only=True):
    """A serializable representation of a `SteadError`.

    `kind` is the name of the error's class. `thing` is what failed, `cause` says why, and `next`
    suggests what to do. `log` is the path of the failed step's log.
    """

    kind: str
    thing: str
    cause: str
    next: str
    exit_code: int
    log: str | None = None
    error_code: str = SteadError.error_code


class Result(Struct, frozen=True, kw_only=True):
    """The outcome of a build.

    `plan` identifies the plan, and `ident` is the release that was built. `reused` is true if the
    plan was unchanged, so that an earlier artifact was used. `output` is the text that a standalone
    build would have printed.
    """

    plan: Ident
    ident: Ident | None = None
    reused: bool = False
    summary: BuildSummary | None = None
    failure: Failure | None = None
    output: str = ""
    warnings: tuple[str, ...] = ()
    took_s: float = 0.0
    reason: str = ""  # Why an earlier build could not be reused.
    is_cacheable: bool = True


Message = Step | Result
