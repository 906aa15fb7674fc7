"""Stop a deployment until the omissions of a generated plan are resolved or accepted."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from pathlib import Path

from msgspec.structs import replace

from builder.plan.questions import QUESTIONS_FILE, Question, read_questions, render_questions
from hart.toml import loads
from stead.project.configuration.project_file import Project
from stead.project.configuration.variables import flatten
from stead.project.ssh_transport.ssh import is_interactive
from steadlib.cli.console import say
from steadlib.cli.questions import confirm
from steadlib.errors import ConflictError
from steadlib.files import read_text, translate_os_errors, write_atomic
from steadlib.limits import PLAN_MAX


def require_answers(project: Project, project_dir: Path, accepted: Collection[str]) -> None:
    """Raise ConflictError if an omission remains. `accepted` holds IDs, or "all"."""
    path = project_dir / "habitat" / QUESTIONS_FILE
    questions = _drop_resolved(read_questions(path), _list_plan_names(path.parent))
    questions = {
        name: question for name, question in questions.items() if not {name, "all"} & {*accepted}
    }
    _save(path, questions)
    if not questions:
        return
    say("the plan omits parts of the application:")
    for name, question in questions.items():
        say(f"  {name}: {question.problem}")
        for line in question.advice.replace("stead set", project.format_command("set")).split("\n"):
            say(f"      {line}")
    if is_interactive() and confirm("deploy without them?"):
        _save(path, {})
        return
    command = project.format_command("up")
    raise ConflictError(
        "the plan",
        "has omissions that change how the application behaves, so nothing was deployed",
        next=f"follow the advice above and run `{command}`; to deploy with those that remain: "
        f"{command} --accept {','.join(questions)}",
        omissions=list(questions),
    )


def record_answers(project_dir: Path, names: Collection[str]) -> None:
    """Resolve the questions about the variables and the file that `stead set` has stored."""
    path = project_dir / "habitat" / QUESTIONS_FILE
    if questions := read_questions(path):
        _save(path, _drop_resolved(questions, {name.removeprefix("env.") for name in names}))


def _drop_resolved(questions: Mapping[str, Question], names: set[str]) -> dict[str, Question]:
    return {
        name: replace(question, needs=[need for need in question.needs if need not in names])
        for name, question in questions.items()
        if not (question.needs and names.issuperset(question.needs))
    }


def _list_plan_names(plan_dir: Path) -> set[str]:
    names = {f"hooks/{hook.name}" for hook in plan_dir.glob("hooks/*")}
    for path in filter(Path.is_file, (plan_dir / "plan.toml", plan_dir / "default.toml")):
        for key, value in flatten(loads(read_text(path, limit=PLAN_MAX), thing=str(path))):
            if key == "service.run":
                names.update(f"{key}.{word}" for word in str(value).split())
            if key.startswith("connections."):
                binds = re.findall(r"(\w+)\.(?:password|url)\b", str(value))
                names.update(f"{bind}.password" for bind in binds)
            if not key.endswith(".password"):  # Every server has this key, with an empty value.
                names.add(re.sub(r"^(?:env|connections)\.|(?<=\.)literal_", "", key))
    return names


def _save(path: Path, questions: Mapping[str, Question]) -> None:
    if questions:
        write_atomic(path, render_questions(questions).encode(), mode=0o644)
    else:
        with translate_os_errors(path):
            path.unlink(missing_ok=True)
