"""Tests for the `[process.NAME]` tables of plan.toml, which define workers and scheduled jobs.

`thing=` names the input in error messages.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from builder.outputs.metadata import render_service_toml
from builder.plan.folder import Folder
from builder.plan.hooks import prepare_for_packaging
from builder.plan.plan_toml import read_plan
from hart.toml import loads
from steadlib.errors import PlanError
from supervisor.model.lifecycle.processes import parse_processes

PLAN = """
[package]
name = "shop"
version = "1"
[service]
run = "web"
data = ["app/shop.db"]
[process.worker]
run = "QUEUE=mail worker {{sh cfg.queue}}"
instances = 2
[process.worker.limits]
memory = "64 MiB"
[process.worker.health]
exec = "true"
[process.nightly]
run = "report"
cron = "0 3 * * *"
timeout_s = 60
"""
NO_FILES = Folder(
    default_toml=None, schema=None, hooks={}, hook_files={}, config={}, config_install={}
)


def test_the_supervisor_reads_what_the_builder_writes() -> None:
    service = read_plan(PLAN, thing="plan.toml").service
    assert service is not None
    processes = parse_processes(
        loads(render_service_toml(service) or "", thing="it"), new_privileges=None, subject="it"
    )
    assert {name: process.instances for name, process in processes.items()} == {
        "worker": 2,
        "nightly": 1,
    }
    assert processes["worker"].containment.limits["memory"] == 64 * 1024**2
    assert processes["worker"].probes.health is not None
    assert str(processes["nightly"].schedule) == "cron 0 3 * * * (UTC)"


def test_each_process_gets_a_hook_without_making_the_package_stead_only() -> None:
    """Habitat ignores these hooks. The init hook sets up the data before any process starts."""
    folder = prepare_for_packaging(read_plan(PLAN, thing="plan.toml"), NO_FILES)
    assert set(folder.hooks) == {"run", "init", "process-worker", "process-nightly"}
    assert (
        folder.hooks["process-worker"]
        .decode()
        .endswith("\nQUEUE=mail exec worker {{sh cfg.queue}}\n")
    )
    assert b"shop.db" in folder.hooks["init"]
    assert folder.stead_only == ()


def test_release_hook_makes_the_package_stead_only() -> None:
    """The release hook runs tasks such as migrations, so it also sets up the data paths."""
    folder = prepare_for_packaging(
        read_plan(PLAN, thing="plan.toml"),
        replace(NO_FILES, hooks={"release": b"#!/bin/sh\nmigrate\n"}),
    )
    assert folder.stead_only == ("hooks/release: Habitat's supervisor does not run this hook",)
    assert b"shop.db" in folder.hooks["release"]


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ('[process."a b"]\nrun = "x"', "is not a valid process name"),
        ("[process.a]", "run is missing"),
        ('[process.a]\nrun = "x"\ninstances = 101', "between 0 and 100"),
        ('[process.a]\nrun = "x"\ncron = "often"', "must have five fields"),
        ('[process.a]\nrun = "x"\nevery = "often"', "is not a duration"),
        (
            '[process.a]\nrun = "x"\nevery = "5m"\ncron = "@daily"',
            "every and cron cannot be used together",
        ),
        ('[process.a]\nrun = "x"\ncron = "61 3 * * *"', "is invalid"),
        ('[process.a]\nrun = "x"\ncron = "@reboot"', "must have five fields"),
        (
            '[process.a]\nrun = "x"\nevery = "5m"\noverlap = "wait"',
            "is not one of skip, queue, replace",
        ),
        (
            '[process.a]\nrun = "x"\nevery = "5m"\ntime_zone = "UTC"',
            "time_zone cannot be used with every",
        ),
        (
            '[process.a]\nrun = "x"\nevery = "5m"\ninstances = 2',
            "job, which always has one instance",
        ),
        ('[process.a]\nrun = "x"\njitter = "5m"', "requires every or cron"),
        ('[process.a]\nrun = "x"\ntimeout_s = 5', "applies only to scheduled jobs"),
        ('[process.a]\nrun = "x"\nuser = "y"', "unknown key 'user'"),
    ],
)
def test_invalid_process_table_is_rejected(table: str, message: str) -> None:
    with pytest.raises(PlanError, match=message):
        read_plan(f"{PLAN}\n{table}\n", thing="plan.toml")


def test_time_zone_is_not_validated_when_the_plan_is_parsed() -> None:
    """Only the host that runs the job needs to know the time zone."""
    plan = read_plan(
        f'{PLAN}\n[process.a]\nrun = "x"\ncron = "@daily"\ntime_zone = "Mars/Olympus"\n',
        thing="plan.toml",
    )
    assert plan.service.processes["a"].schedule["time_zone"] == "Mars/Olympus"
