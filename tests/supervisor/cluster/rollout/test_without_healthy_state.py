"""Tests for rollouts of a service that has never been healthy.

Stead only rolls back to a state that has been healthy. Without one, a failed change stays in place,
so that the operator can fix one fault at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.errors import ConflictError, ServiceError
from supervisor.base import clock
from supervisor.model.lifecycle.restart_backoff import RestartBackoff
from supervisor.service.config_files.reconfigure import Reconfiguration
from supervisor.service.port_conflict import PortConflict
from tests.support.ring.pair import two_hosts
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, install_package
from tests.support.supervisor.simulated_programs import Program
from tests.support.supervisor.simulated_supervisor import SimulatedSupervisor, simulated

GROUP = "web.default"
RUN_HOOK = """#!/bin/sh
test {{cfg.tls}} = fixed || echo TLS is not enabled
test {{cfg.tls}} = fixed || exit 1
test {{cfg.schema}} = fixed || echo the schema is missing
test {{cfg.schema}} = fixed || exit 2
exec {{cfg.python}} {{pkg.path}}/service.py {{pkg.svc_config_path}}/service.json {{pkg.svc_data_path}}
"""  # noqa: E501


def install_faulty_package(root: Root, ident: str = WEB, *, tls: str = "wrong") -> None:
    install_package(
        root,
        ident,
        files={"hooks/run": RUN_HOOK},
        metafiles={"default.toml": f'{DEFAULT_TOML}tls = "{tls}"\nschema = "wrong"\n'},
    )


@pytest.fixture
def host(tmp_path: Path) -> Iterator[SimulatedSupervisor]:
    install_faulty_package(root := Root(tmp_path))
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling", wait_s=0)
        host.until_state("web", "crash-looping")
        yield host


def apply_config(host: SimulatedSupervisor, text: str) -> None:
    host.send_command("config apply", group=GROUP, body=text.encode(), wait_s=3600)


def get_status(host: SimulatedSupervisor) -> dict[str, object]:
    return dict(host.send_command("deploy status", group=GROUP))


def test_a_first_deployment_with_two_faults_is_repaired_step_by_step(
    host: SimulatedSupervisor,
) -> None:
    began = clock.now()
    with pytest.raises(
        ServiceError, match=r"failed: nothing was rolled back.*the schema is missing"
    ) as failure:
        apply_config(host, 'tls = "fixed"')
    # The command fails quickly and reports only the remaining fault.
    assert clock.now() - began < 10
    assert "TLS" not in failure.value.cause
    assert get_status(host)["result"] == "failed"
    host.cut_power()
    apply_config(host, 'schema = "fixed"')
    assert get_serving_release(host) == WEB


def test_a_crash_of_the_old_state_that_is_reported_late_does_not_fail_the_repair(
    host: SimulatedSupervisor, monkeypatch: pytest.MonkeyPatch
) -> None:
    diagnoses = []

    async def diagnose_slowly(_: PortConflict, output: list[str]) -> None:
        diagnoses.append(output)
        await asyncio.sleep(5)

    monkeypatch.setattr(PortConflict, "find_owner", diagnose_slowly)
    host.until("the next crash is being diagnosed", lambda: diagnoses)
    apply_config(host, 'tls = "fixed"\nschema = "fixed"')
    assert get_serving_release(host) == WEB


def test_the_backoff_of_a_crash_just_before_a_rollout_does_not_delay_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The driver is busy, so the service still looks ready when the rollout switches it."""
    rerender = Reconfiguration.rerender

    async def rerender_slowly(reconfiguration: Reconfiguration) -> object:
        event = await rerender(reconfiguration)
        await asyncio.sleep(3)
        return event

    install_package(root := Root(tmp_path), WEB)
    with simulated(root, in_ring=True, backoff=RestartBackoff(min_s=3000, max_s=3000)) as host:
        host.load("t/web", strategy="rolling")
        monkeypatch.setattr(Reconfiguration, "rerender", rerender_slowly)
        host.internals.services["web"].queue_rerender()
        host.exit("web", code=1)
        apply_config(host, 'word = "second"')
        assert (get_status(host)["result"], get_serving_release(host)) == ("done", WEB)


def test_failed_release_stays_in_place_and_is_not_quarantined(host: SimulatedSupervisor) -> None:
    install_faulty_package(host.root, WEB_2, tls="fixed")
    with pytest.raises(ServiceError, match="the schema is missing"):
        host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=3600)
    assert get_status(host)["quarantine"] == []
    apply_config(host, 'schema = "fixed"')
    assert get_serving_release(host) == WEB_2


def test_briefly_ready_process_is_not_a_rollback_target(
    host: SimulatedSupervisor,
) -> None:
    install_package(host.root, WEB_2, metafiles={"service.toml": ""})
    host.stub_hook("web", "run", Program(code=1, after_s=4))
    with pytest.raises(ServiceError, match="nothing was rolled back"):
        host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=3600)
    host.until("the service is ready again", lambda: get_serving_release(host))
    with pytest.raises(ServiceError, match="nothing was rolled back"):
        apply_config(host, 'word = "second"')


def test_a_release_that_cannot_be_prepared_does_not_stay(host: SimulatedSupervisor) -> None:
    install_package(host.root, WEB_2, files={"config/broken": "{{cfg.undefined}}"})
    with pytest.raises(ServiceError):
        host.send_command("deploy start", group=GROUP, release=WEB_2, wait_s=3600)
    assert get_status(host)["desired"] == WEB


def test_the_repair_cannot_be_rolled_back_but_later_changes_are(host: SimulatedSupervisor) -> None:
    apply_config(host, 'tls = "fixed"\nschema = "fixed"')
    with pytest.raises(ConflictError, match=r"no state before .* has been healthy"):
        host.send_command("deploy rollback", group=GROUP)
    with pytest.raises(ServiceError):
        apply_config(host, 'tls = "wrong"')
    assert (get_status(host)["result"], get_serving_release(host)) == ("rolled back", WEB)


@pytest.mark.parametrize("is_reloaded", [False, True])
def test_previously_healthy_state_is_a_rollback_target_even_if_it_fails_now(
    tmp_path: Path, *, is_reloaded: bool
) -> None:
    """With `is_reloaded`, the service is also unloaded and loaded again before it fails."""
    install_package(root := Root(tmp_path), WEB)
    with simulated(root, in_ring=True) as host:
        host.load("t/web", strategy="rolling", policy={"deadline": "15s"})
        host.wait(30)
        if is_reloaded:
            apply_config(host, 'word = "second"')
            host.send_command("unload", name="web")
        host.stub_hook("web", "run", Program(code=1))
        if is_reloaded:
            host.load("t/web", strategy="rolling", policy={"deadline": "15s"}, wait_s=0)
        host.cut_power()
        host.until_state("web", "crash-looping")
        for word in ("third", "fourth"):
            with pytest.raises(ServiceError):
                apply_config(host, f'word = "{word}"')
            assert get_status(host)["result"] == "rolled back"


def test_cancelling_a_repair_does_not_wait_for_the_broken_state(host: SimulatedSupervisor) -> None:
    host.send_command(
        "config apply", group=GROUP, body=b'tls = "fixed"\nschema = "fixed"', wait_s=0
    )
    host.wait(3)
    assert host.send_command("deploy abort", group=GROUP, wait_s=30)["result"] == "aborted"


@pytest.mark.slow
def test_failed_change_also_reaches_hosts_that_were_not_updated_yet(tmp_path: Path) -> None:
    with two_hosts(tmp_path, install_faulty_package) as hosts:
        for host in hosts:
            host.load("t/web", strategy="rolling", wait_s=0)
        hosts[0].until(
            "the host knows both members",
            lambda: (
                [row["members"] for row in hosts[0].send_command("deploy status")["groups"]] == [2]
            ),
        )
        with pytest.raises(ServiceError, match="nothing was rolled back"):
            hosts[0].send_command("config apply", group=GROUP, body=b'tls = "fixed"', wait_s=60)
        for host in hosts:
            host.until(
                "the host has the change",
                # The failed change is configuration version 1.
                lambda host=host: host.service_status("web")["config"] == 1,
            )
        hosts[0].send_command(
            "config apply",
            group=GROUP,
            body=b'schema = "fixed"',
            wait_s=60,
            policy={"min_healthy_time": "0s"},
        )
        assert all(host.service_status("web")["ready"] for host in hosts)
