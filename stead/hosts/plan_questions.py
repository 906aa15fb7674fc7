"""Stop a deployment until the omissions of a generated plan are resolved or accepted."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Collection, Mapping
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from builder.plan.plan_toml import read_plan
from builder.plan.questions import (
    BUILD_INPUTS,
    QUESTIONS_FILE,
    Question,
    read_questions,
    render_questions,
)
from hart.image.build_values import read_values
from hart.toml import loads
from stead.environments import format_project_command
from stead.hosts.plan_files import flatten
from stead.hosts.ssh import is_interactive
from steadlib.cli.console import say, warn
from steadlib.cli.questions import confirm
from steadlib.errors import ConflictError
from steadlib.files import read_text, translate_os_errors, write_atomic
from steadlib.limits import PLAN_MAX

# The commands in stored advice that reach hosts. `stead plan` only changes the project's files.
PROJECT_COMMAND: Final = re.compile(r"\bstead (?!plan\b)((?:database )?[a-z]+)\b")


def require_answers(
    project_dir: Path,
    environment: str,
    accepted: Collection[str],
    *,
    command: str,
    set_command: str,
    provided_keys: Collection[str] = (),
) -> None:
    """Raise ConflictError if an omission remains. `accepted` holds IDs, or "all".

    `command` repeats the deployment, and `set_command` sets a variable. `provided_keys` are the
    configuration keys that a fleet file sets, or that the hosts already have.
    """
    path = project_dir / "habitat" / QUESTIONS_FILE
    stored, names = read_questions(path), _list_plan_names(path.parent)
    needs_inputs = any(BUILD_INPUTS in question.needs for question in stored.values())
    if needs_inputs and _has_build_inputs(path.parent):
        names.add(BUILD_INPUTS)
    stored = _drop_resolved(stored, names)
    adapt_advice = partial(_adapt_advice, environment=environment, set_command=set_command)
    stored = _accept(stored, stored if "all" in accepted else accepted, environment, adapt_advice)
    _save(path, stored)
    questions = _select_open(stored, environment, provided_keys)
    if not questions:
        return
    say("the plan omits parts of the application:")
    for name, question in questions.items():
        say(f"  {name}: {question.problem}")
        for line in adapt_advice(name, question).split("\n"):
            say(f"      {line}")
    if is_interactive() and confirm("deploy without them?"):
        _save(path, _accept(stored, questions, environment, adapt_advice))
        return
    raise ConflictError(
        "the plan",
        "has omissions that change how the application behaves, so nothing was deployed",
        next=f"follow the advice above and run `{command}`; to deploy with those that remain: "
        f"{command} --accept {','.join(questions)}",
        omissions=list(questions),
    )


def _adapt_advice(name: str, question: Question, *, environment: str, set_command: str) -> str:
    """Return the stored advice for one environment.

    A fleet has no `stead set`, and its console adds the environment to the other commands.
    """
    advice = question.advice
    if set_command.startswith("stead"):
        return PROJECT_COMMAND.sub(lambda hit: format_project_command(hit[1], environment), advice)
    if "stead set --from" in advice:
        return f"{set_command} the production values that you need\nthen use --accept {name}"
    return advice.replace("stead set", set_command)


def _select_open(
    questions: Mapping[str, Question], environment: str, keys: Collection[str]
) -> dict[str, Question]:
    provided = {*keys, *(key.removeprefix("env.") for key in keys)}
    return {
        name: question
        for name, question in questions.items()
        if not _is_answered(question, environment, provided)
    }


def _is_answered(question: Question, environment: str, provided: set[str]) -> bool:
    if question.variables and provided.issuperset(question.variables):
        return True
    if environment in question.remaining:
        return provided.issuperset(question.remaining[environment])
    return bool(question.needs) and provided.issuperset(question.needs)


def asks_for(project_dir: Path, file: str) -> bool:
    """Return whether the advice for an omission is to import a file."""
    questions = read_questions(project_dir / "habitat" / QUESTIONS_FILE)
    return any(file in question.needs for question in questions.values())


def record_answers(project_dir: Path, environment: str, keys: Collection[str]) -> None:
    """Resolve an environment's questions about the variables and the file of a `stead set`."""
    path = project_dir / "habitat" / QUESTIONS_FILE
    names = {*keys, *(key.removeprefix("env.") for key in keys)}
    questions = read_questions(path)
    for question in questions.values():
        needs = question.remaining.get(environment, question.needs)
        if names.intersection(needs):
            question.remaining[environment] = [need for need in needs if need not in names]
    _save(path, questions)


def _accept(
    questions: Mapping[str, Question],
    accepted: Collection[str],
    environment: str,
    adapt_advice: Callable[[str, Question], str],
) -> dict[str, Question]:
    kept = {}
    for name, question in questions.items():
        if name not in accepted:
            kept[name] = question
        elif question.per_environment:
            kept[name] = replace(question, remaining=question.remaining | {environment: []})
        elif name.startswith("initdb."):  # This step can only follow the deployment.
            warn(f"{question.problem}; {adapt_advice(name, question)}")
    return kept


def _drop_resolved(questions: Mapping[str, Question], names: set[str]) -> dict[str, Question]:
    """Apply the answers in the plan, which hold for all environments."""
    kept = {}
    for name, question in questions.items():
        if not (question.needs and names.issuperset(question.needs)):
            remaining = {
                environment: [need for need in needs if need not in names]
                for environment, needs in question.remaining.items()
            }
            kept[name] = replace(question, remaining=remaining)
    return kept


def _has_build_inputs(plan_dir: Path) -> bool:
    path = plan_dir / "plan.toml"
    image = read_plan(read_text(path, limit=PLAN_MAX), thing=str(path)).image
    sources = image.required_inputs if image else []
    return read_values(sources, plan_dir.parent, os.environ).keys() == set(sources)


def _list_plan_names(plan_dir: Path) -> set[str]:
    names = {f"hooks/{hook.name}" for hook in plan_dir.glob("hooks/*")}
    for path in filter(Path.is_file, (plan_dir / "plan.toml", plan_dir / "default.toml")):
        for key, value in flatten(loads(read_text(path, limit=PLAN_MAX), thing=str(path))):
            if key == "service.run":
                names.update(f"{key}.{word}" for word in str(value).split())
            if key == "image.disposable" and isinstance(value, list):
                names.update(f"{key}.{entry}" for entry in value)
            if key.startswith("connections."):
                binds = re.findall(r"(\w+)\.(?:password|url)\b", str(value))
                names.update(f"{bind}.password" for bind in binds)
            if not key.endswith(".password"):  # Every server has this key, with an empty value.
                names.add(re.sub(r"^(?:env|connections)\.|(?<=\.)literal_", "", key))
    return names


def _save(path: Path, questions: Mapping[str, Question]) -> None:
    if questions == read_questions(path):
        return
    if questions:
        write_atomic(path, render_questions(questions).encode(), mode=0o644)
    else:
        with translate_os_errors(path):
            path.unlink(missing_ok=True)
