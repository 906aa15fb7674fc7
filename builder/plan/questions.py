"""Read and write questions.toml, which lists what a generated plan omits."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final

import msgspec

from hart.toml import dumps, loads
from steadlib.errors import FormatError
from steadlib.files import read_text
from steadlib.limits import PLAN_MAX

QUESTIONS_FILE: Final = "questions.toml"
BUILD_INPUTS: Final = "build inputs"  # A need that is met if no argument or secret is missing.
HEADER: Final = "# `stead up` stops until each entry is resolved, accepted or deleted.\n\n"


class Question(msgspec.Struct, frozen=True, omit_defaults=True):
    """An omission that changes the application's behavior.

    It is resolved once all of `needs` exist. Each is the name of a variable or a connection, a
    reference such as `redis.password`, a plan key such as `service.run`, a word in it such as
    `service.run.migrate`, a hook or an imported file. Without `needs`, it can only be accepted.
    Only `stead set` meets the need `env.NAME`. `remaining` holds the unmet needs of each
    environment that has answered a question with `per_environment`. An environment that has all
    `variables` does not need the imported file that would provide them.
    """

    problem: str
    advice: str
    needs: list[str] = []
    per_environment: bool = False
    variables: list[str] = []
    remaining: dict[str, list[str]] = {}


def render_questions(questions: Mapping[str, Question]) -> str:
    return HEADER + dumps(msgspec.to_builtins(questions))


def read_questions(path: Path) -> dict[str, Question]:
    """Return the questions by their IDs."""
    if not path.is_file():
        return {}
    table = loads(read_text(path, limit=PLAN_MAX), thing=str(path))
    try:
        return msgspec.convert(table, dict[str, Question])
    except msgspec.ValidationError as error:
        raise FormatError(str(path), f"is invalid: {error}", next="correct the entry") from None
