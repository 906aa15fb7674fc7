"""Tests of the project client's portability and of its communication with the agent.

The agent is the process that performs operations on a host. `Agent(None)` starts one locally.
"""

import subprocess
import sys
from contextlib import closing
from typing import get_type_hints

import pytest

from stead.agent.main import iter_operations, load_handlers
from stead.hosts.connection import Agent
from stead.hosts.operations import BuildPackage, InitPlan, ReadFile, WriteFile
from stead.hosts.protocol import Operation
from steadlib.errors import FormatError, NotFoundError, StorageError


@pytest.mark.slow
def test_agent_transfers_files_and_keeps_running_after_errors(tmp_path) -> None:
    agent, content, received = Agent(None), bytes(range(256)) * 5000, list[bytes]()
    try:
        agent.call(WriteFile(str(tmp_path / "a/file")), source=[content])
        with pytest.raises(StorageError):
            agent.call(ReadFile(str(tmp_path / "a")))  # The path is a directory.
        with pytest.raises(FormatError, match="path"):
            agent.call(ReadFile(7))  # The path has the wrong type.
        agent.call(ReadFile(str(tmp_path / "a/file")), sink=received.append)
    finally:
        agent.close()
    assert b"".join(received) == content
    assert (tmp_path / "a/file").stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
def test_agent_exits_after_idle_timeout() -> None:
    # The channel's idle timeout is 0.1 seconds.
    script = (
        "from stead.agent import channel\nfrom stead.agent import main\n"
        "main.serve(channel.Channel(0.1), '')"
    )
    with subprocess.Popen(
        [sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as agent:
        assert agent.wait(60) == 0


def test_each_operation_has_handler_with_matching_return_type() -> None:
    tables = list(map(load_handlers, iter_operations()))  # This defines all operations.
    replies = {
        operation.wire_name(): operation.reply_type() for operation in Operation.__subclasses__()
    }
    assert {
        name: get_type_hints(handler)["return"]
        for table in tables
        for name, handler in table.items()
    } == replies


@pytest.mark.slow
@pytest.mark.parametrize("is_old", [False, True], ids=["worker", "command line"])
def test_a_builder_writes_a_plan_and_builds_it_once(tmp_path, is_old) -> None:
    (source := tmp_path / "shop").mkdir()
    build, lines = (
        BuildPackage(str(tmp_path / "home"), str(source), ".", "shop", if_changed=True, token=""),
        [],
    )
    with closing(Agent(None)) as agent:
        agent._lacks_typed_commands = is_old
        with pytest.raises(NotFoundError):
            agent.call(build)
        # The build failed because there was no plan. `told` receives the progress messages.
        agent.call(InitPlan(build.home, build.source), told=lines.append)
        release = agent.call(build, told=lines.append)
        assert agent.call(build) == release
    assert release.startswith("shop/shop/")
    assert "wrote habitat/plan.toml" in lines
    assert not any("next:" in line for line in lines)
    assert len(list(tmp_path.glob("home/root/cache/keys/*.sig.key"))) == 1
