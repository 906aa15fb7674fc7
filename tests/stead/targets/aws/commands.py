"""Apply a fleet file to an emulated account, with a mock in place of the ring."""

import hashlib
import os
from contextlib import nullcontext
from unittest.mock import Mock

import pytest

from stead.apply.options import ApplyOptions
from stead.plan.ring_state import RingState
from stead.targets.aws import instance_lifecycle
from stead.targets.aws.apply import StackApply, apply_on_aws
from stead.targets.aws.instance_logins import PLUGIN
from steadlib.errors import (
    UnavailableError,
)
from tests.stead.targets.aws.files import FILE, parse
from tests.support.aws.account.policies import read_policy
from tests.support.aws.fake_programs import write_executable


def write_release(directory, number):
    name, content = "stead-0.6.0-x86_64-linux.tar.gz", number.encode()
    (directory / name).write_bytes(content)
    (directory / "SHA256SUMS").write_text(f"{hashlib.sha256(content).hexdigest()}  {name}\n")
    (directory / "RELEASE").write_text(number)


@pytest.fixture(autouse=True)
def ring_step(account, monkeypatch, tmp_path):
    """Replace the ring with a mock, which is called when the services would change."""
    write_release(tmp_path, "20260101000000")
    write_executable(tmp_path / "bin" / PLUGIN, "#!/bin/sh\nexit 1\n")
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setenv("STEAD_RELEASE", str(tmp_path))
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("stead.targets.aws.account.LONGEST_POLL_S", 0.25)
    monkeypatch.setattr(
        instance_lifecycle, "connect", Mock(side_effect=UnavailableError("ring", "is a record"))
    )
    monkeypatch.setattr(instance_lifecycle, "connect_when_ready", lambda *_: nullcontext())
    monkeypatch.setattr(instance_lifecycle, "await_healthy_target", Mock())
    step = Mock()
    step.state = RingState.build_empty("shop")
    monkeypatch.setattr(StackApply, "_read_ring", lambda self: self._stacks.hosts and step.state)

    def apply_to_ring(self, *_):
        step.balancer_url = self._find_balancer_url()
        step()
        self.finish()
        return 0

    monkeypatch.setattr(StackApply, "_apply_to_ring", apply_to_ring)
    account.enforce(read_policy("apply", "shop"))
    return step


def apply(*edits, text=FILE, yes=True, dry_run=False):
    options = ApplyOptions(
        root=None, dry_run=dry_run, yes=yes, can_prompt=False, as_json=False, wait_s=1
    )
    return apply_on_aws(parse(*edits, text=text), options)
