"""Derive the settings of a simulated host from the code of `stead aws template --operators`."""

from __future__ import annotations

import io
import shlex
from contextlib import redirect_stderr
from dataclasses import replace
from typing import Any

from stead.aws.template.options import Fleet as Stack
from stead.aws.template.user_data import OPERATORS_FILE, list_supervisor_options
from stead.cli.aws.template import render_operators, render_service_table
from supervisor.cli.host import sup_run
from supervisor.model.host_file import host_plan
from supervisor.model.lock.operators_file import parse_operators
from tests.support.sim.fleet.aws import SNAPSHOT_URL


def read_host_settings(operators_file: str, *, joins_ring: bool) -> dict[str, Any]:
    """Return the arguments of `Fleet.add_host` for a stack that runs `t/web`.

    `joins_ring` stands for `--ring-fingerprint`. The fleet still gives each host the ring key.
    """
    stack = Stack(wheel="s3://fleet/stead.whl", fingerprint="0" * 64 if joins_ring else "")
    stack = replace(stack, host_file=render_service_table("t/web", stack, is_first=True))
    desired = host_plan.parse(stack.host_file, thing="--service")
    with redirect_stderr(io.StringIO()):  # The template gives advice about reader rules.
        stack = replace(stack, operators=render_operators(operators_file, stack, desired))
    arguments = shlex.split(" ".join(list_supervisor_options(stack)))
    arguments[arguments.index(OPERATORS_FILE)] = operators_file  # The parser requires a file.
    options = sup_run.run.make_context("run", arguments).params
    return {
        "operators": parse_operators(stack.operators, OPERATORS_FILE),
        "aws_identity": bool(options["aws_identity"]),
        "ring_snapshot": SNAPSHOT_URL if options["ring_snapshot"] else "",
    }
