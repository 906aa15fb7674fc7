"""Limits on the modules and dataclasses that each program loads, which decide its start-up time.

Before you raise a limit, find the new imports with `python -X importtime`, and try to defer them.
"""

import subprocess
import sys

import pytest

# The standard library is left out, because its modules differ between Python versions.
COUNT = """
import sys
names = {name for name in sys.modules if name.split(".")[0] not in sys.stdlib_module_names}
classes = [cls for cls in object.__subclasses__() if cls.__module__ in names]
print(len(names), len({str(cls) for cls in classes if hasattr(cls, "__dataclass_fields__")}))
"""
COMMAND = "import stead; stead.run([*{!r}.split(), '--help'])"
AGENT = """
from stead.project.agent.main import MODULES, load_handlers
list(map(load_handlers, MODULES[: MODULES.index("archiver.survey") + 1]))
"""
# Each value is (script, maximum number of modules, maximum number of dataclasses).
LIMITS = {
    "svc status": (COMMAND.format("svc status"), 105, 4),
    "config apply": (COMMAND.format("config apply"), 137, 10),
    "pkg install": (COMMAND.format("pkg install"), 160, 34),
    "up": (COMMAND.format("up"), 427, 24),
    "the agent of a deployment": (AGENT, 309, 45),
    "the build worker": ("import stead.hosts.agent.workers.build", 409, 91),
    "the supervisor": ("import supervisor.run", 1124, 123),
}


@pytest.mark.slow
@pytest.mark.parametrize("program", LIMITS)
def test_a_program_loads_no_more_than_its_limit(program) -> None:
    script, modules_max, dataclasses_max = LIMITS[program]
    output = subprocess.check_output([sys.executable, "-c", script + COUNT], text=True)
    modules, dataclasses = map(int, output.split()[-2:])
    assert modules <= modules_max
    assert dataclasses <= dataclasses_max
