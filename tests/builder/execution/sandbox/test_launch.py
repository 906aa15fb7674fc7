"""Tests for `Gate`, which watches kernel counters for a build sandbox's network attempts."""

import os
from contextlib import closing
from pathlib import Path

import pytest

from builder.execution.sandbox.launch import Gate, Sandbox


@pytest.mark.parametrize("packets", [0, 1])
def test_a_kernel_without_ipv6_still_reports_network_attempts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, packets: int
) -> None:
    """The fake /proc/PID/net has the IPv4 counters in `snmp`, but no `snmp6` file.

    OutNoRoutes counts the packets that the offline sandbox could not route.
    """
    (tmp_path / "snmp").write_text(f"Ip: OutNoRoutes\nIp: {packets}\n")
    attempts: list[None] = []
    sandbox = Sandbox(
        program="bwrap",
        mounts=(),
        arguments=(),
        network=False,
        on_network_attempt=lambda: attempts.append(None),
    )
    open_file = os.open
    with closing(Gate(sandbox)) as gate, monkeypatch.context() as patch:
        patch.setattr(os, "open", lambda path, flags: open_file(tmp_path / Path(path).name, flags))
        # Imitate bubblewrap, which reports the sandboxed process's PID on this pipe.
        os.write(gate.inherited_fds[0], b'{"child-pid": 7}')
        gate.wait_ready()
        gate.check()
    assert len(attempts) == packets
