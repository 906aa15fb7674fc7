"""The plan's declarations of build arguments and secrets, and how a builder receives them."""

import pytest

from builder.image.arguments import provide_secrets
from builder.plan.plan_toml import read_plan
from steadlib.errors import PlanError

PLAN = '[package]\nname = "web"\nversion = "1"\n[image]\ndockerfile = "Dockerfile"\n'


@pytest.mark.parametrize(
    "lines",
    [
        'secrets = { "a,src=b" = "A" }',
        'secrets = { a = "a literal value" }',
        'secrets = ["STEAD_TOKEN"]',
        'args_from_env = { A = "./file" }',
        'args_from_env = ["A"]\nsecrets = { a = "A" }',
    ],
)
def test_unsafe_declarations_are_refused(lines) -> None:
    with pytest.raises(PlanError):
        read_plan(PLAN + lines, thing="plan")


def test_secrets_stay_off_the_command_line_and_leave_no_files(tmp_path) -> None:
    image = read_plan(PLAN + 'secrets = { a = "A", b = "./b" }', thing="plan").image
    with provide_secrets(image, {"A": b"hidden", "./b": b"hidden"}, tmp_path) as (options, _):
        assert ["hidden" in option for option in options] == [False, False]
    assert not list(tmp_path.iterdir())
