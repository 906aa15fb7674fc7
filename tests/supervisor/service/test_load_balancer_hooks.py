"""Tests for the load balancer interface and its `lb-in` and `lb-out` hook implementation.

Every outcome, including an error or a timeout, is returned as a result with a message.
"""

from __future__ import annotations

import asyncio
import os
from dataclasses import dataclass
from pathlib import Path

import pytest

from steadlib.errors import UnavailableError
from steadlib.linux.account import get_current_account
from supervisor.model.template_rendering.hook_names import balancer_kind
from supervisor.service.balancers.load_balancer import (
    Balancer,
    BalancerHooks,
    HookBalancer,
    LoadBalancerResult,
    await_balancer_result,
)
from supervisor.service.run import hook_runner
from tests.support.waiting import DEADLINE_S


@dataclass
class FakeService:
    """A service that runs real hooks."""

    home: Path

    @property
    def names(self) -> frozenset[str]:
        return frozenset(path.name for path in (self.home / "hooks").glob("*"))

    async def run(self, name: str) -> hook_runner.HookOutcome:
        script = self.home / "hooks" / name
        return await hook_runner.run(
            [str(script)],
            name=name,
            account=get_current_account(),
            env={"PATH": os.environ["PATH"]},
            cwd=self.home,
            log=None,
            timeout_s=DEADLINE_S,
        )

    def write_hook(self, name: str, text: str) -> None:
        script = self.home / "hooks" / name
        script.parent.mkdir(exist_ok=True)
        script.write_text(f"#!/bin/sh\n{text}\n")
        script.chmod(0o755)


@dataclass
class DirectoryBalancer:
    """A load balancer that stores each registered backend as a file in a directory."""

    directory: Path

    async def register(self, service: BalancerHooks) -> LoadBalancerResult:
        (self.directory / "web").touch()
        return LoadBalancerResult(ok=True, reason="web is sent to")

    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult:
        (self.directory / "web").unlink(missing_ok=True)
        return LoadBalancerResult(ok=True, reason="nobody new is sent to web")


class UnreachableBalancer:
    async def register(self, service: BalancerHooks) -> LoadBalancerResult:
        raise UnavailableError("balancer lb-1", "does not answer")

    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult:
        await asyncio.Event().wait()
        raise AssertionError


def test_a_package_with_either_hook_has_the_kind_exec() -> None:
    """The kind `exec` means that the package's own hooks talk to the load balancer."""
    assert (
        balancer_kind(frozenset({"run", "lb-out"})),
        balancer_kind(frozenset({"lb-in"})),
        balancer_kind(frozenset({"run", "drained"})),
    ) == (
        "exec",
        "exec",
        None,
    )


@pytest.mark.asyncio
async def test_hooks_register_and_deregister_and_report_last_output_line(
    tmp_path: Path,
) -> None:
    web, balancer = FakeService(tmp_path), HookBalancer()
    web.write_hook("lb-in", "touch backend")
    assert (await balancer.register(web)).ok
    assert (tmp_path / "backend").exists()
    assert await balancer.deregister(web) == LoadBalancerResult(
        ok=True, reason="the package has no lb-out hook"
    )
    web.write_hook("lb-out", "rm backend; echo target is unused; exit 4")
    assert await balancer.deregister(web) == LoadBalancerResult(
        ok=False, reason="the lb-out hook exited with code 4: target is unused"
    )
    assert not (tmp_path / "backend").exists()


@pytest.mark.asyncio
async def test_custom_balancer_works_through_same_interface(tmp_path: Path) -> None:
    balancer: Balancer = DirectoryBalancer(tmp_path)
    web = FakeService(tmp_path)
    for _ in range(2):  # The operations are idempotent.
        assert (await await_balancer_result(balancer.register(web))).ok
    assert (tmp_path / "web").exists()
    for _ in range(2):
        assert await await_balancer_result(balancer.deregister(web)) == LoadBalancerResult(
            ok=True, reason="nobody new is sent to web"
        )
    assert not (tmp_path / "web").exists()


@pytest.mark.asyncio
async def test_error_or_timeout_becomes_failed_result(tmp_path: Path) -> None:
    balancer, web = UnreachableBalancer(), FakeService(tmp_path)
    assert await await_balancer_result(balancer.register(web)) == LoadBalancerResult(
        ok=False, reason="balancer lb-1 does not answer", responded=False
    )
    assert await await_balancer_result(
        balancer.deregister(web), timeout_s=0.0
    ) == LoadBalancerResult(
        ok=False, reason="the load balancer did not respond within 0 s", responded=False
    )
