"""The stored advice of a plan leads to the environment that is being deployed."""

import re
from contextlib import suppress

import pytest

from builder.plan.questions import Question, render_questions
from stead.environments import format_project_command
from stead.hosts.plan_questions import require_answers
from steadlib.errors import ConflictError

ADVICE = """\
stead database shell < FILE
stead up --host HOST
stead set port=80
stead set --from .env
stead plan init"""


@pytest.mark.parametrize("accepted", [(), ("all",)])
@pytest.mark.parametrize(("name", "option"), [("staging", " --env staging"), ("production", "")])
def test_each_command_for_hosts_names_the_environment(tmp_path, capsys, accepted, name, option):
    (tmp_path / "habitat").mkdir()
    questions = {"initdb.db": Question(problem="a script is left out", advice=ADVICE)}
    (tmp_path / "habitat/questions.toml").write_text(render_questions(questions))
    set_command = format_project_command("set", name)

    with suppress(ConflictError):
        require_answers(tmp_path, name, accepted, command="up", set_command=set_command)

    assert re.findall(r"stead .*", "".join(capsys.readouterr())) == [
        f"stead database shell{option} < FILE",
        f"stead up{option} --host HOST",
        f"stead set{option} port=80",
        f"stead set{option} --from .env",
        "stead plan init",
    ]
