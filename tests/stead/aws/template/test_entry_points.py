"""The programs that the user data of existing stacks names must keep their module paths."""

import subprocess
import sys

import pytest


@pytest.mark.slow
@pytest.mark.parametrize(
    "module", ["supervisor.aws.depot_key", "supervisor.clouds.aws.depot_instance"]
)
def test_the_user_data_reaches_its_program(module):
    """Without arguments, each program fails in its own code before it contacts AWS."""
    result = subprocess.run(
        [sys.executable, "-m", module], capture_output=True, text=True, check=False
    )
    name = module.rpartition(".")[2]
    assert f"supervisor/features/clouds/aws/{name}.py" in result.stderr
    assert result.stderr.splitlines()[-1].startswith(("IndexError", "TypeError"))
