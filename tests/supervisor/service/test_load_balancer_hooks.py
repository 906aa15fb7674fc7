"""Load balancers: what they answer is a sentence, and what hangs or fails is one too. Here with a
real one: a directory of backends.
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
class Web:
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

    def lay(self, name: str, text: str) -> None:
        script = self.home / "hooks" / name
        script.parent.mkdir(exist_ok=True)
        script.write_text(f"#!/bin/sh\n{text}\n")
        script.chmod(0o755)


@dataclass
class Backends:
    """A balancer that sends to whoever has a file in a directory."""

    directory: Path

    async def register(self, service: BalancerHooks) -> LoadBalancerResult:
        (self.directory / "web").touch()
        return LoadBalancerResult(True, "web is sent to")

    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult:
        (self.directory / "web").unlink(missing_ok=True)
        return LoadBalancerResult(True, "nobody new is sent to web")


class Away:
    async def register(self, service: BalancerHooks) -> LoadBalancerResult:
        raise UnavailableError("balancer lb-1", "does not answer")

    async def deregister(self, service: BalancerHooks) -> LoadBalancerResult:
        await asyncio.Event().wait()
        raise AssertionError


def test_a_package_with_either_hook_has_the_kind_exec() -> None:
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
async def test_hooks_put_it_in_and_take_it_out_and_their_last_words_are_the_answer(
    tmp_path: Path,
) -> None:
    web, kind = Web(tmp_path), HookBalancer()
    web.lay("lb-in", "touch backend")
    assert (await kind.register(web)).ok
    assert (tmp_path / "backend").exists()
    assert await kind.deregister(web) == LoadBalancerResult(True, "the package has no lb-out hook")
    web.lay("lb-out", "rm backend; echo target is unused; exit 4")
    assert await kind.deregister(web) == LoadBalancerResult(
        False, "the lb-out hook exited with code 4: target is unused"
    )
    assert not (tmp_path / "backend").exists()


@pytest.mark.asyncio
async def test_another_kind_fits_the_same_seam(tmp_path: Path) -> None:
    balancer: Balancer = Backends(tmp_path)
    web = Web(tmp_path)
    for _ in range(2):  # twice changes nothing
        assert (await await_balancer_result(balancer.register(web))).ok
    assert (tmp_path / "web").exists()
    for _ in range(2):
        assert await await_balancer_result(balancer.deregister(web)) == LoadBalancerResult(
            True, "nobody new is sent to web"
        )
    assert not (tmp_path / "web").exists()


@pytest.mark.asyncio
async def test_one_that_is_away_or_hangs_is_a_sentence_and_holds_nobody_up(tmp_path: Path) -> None:
    away, web = Away(), Web(tmp_path)
    assert await await_balancer_result(away.register(web)) == LoadBalancerResult(
        False, "balancer lb-1: does not answer", responded=False
    )
    assert await await_balancer_result(away.deregister(web), timeout_s=0.0) == LoadBalancerResult(
        False, "the load balancer did not respond within 0 s", responded=False
    )
