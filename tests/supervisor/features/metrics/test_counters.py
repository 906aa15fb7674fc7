"""Tests of reading process usage, host usage and the reverse proxy's request counters."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from steadlib.limits import MIB
from supervisor.features.metrics.counters import UsageReader, read_host_usage, read_request_counts

# The first child uses 0.1 s of CPU time and exits. The second holds 30 MiB until stdin closes.
FORKING_SCRIPT = """
import os, sys, time
if not os.fork():
    while time.process_time() < 0.1: pass
    os._exit(0)
os.wait()
if not os.fork():
    held = b"x" * (30 << 20)
    print(flush=True)
    sys.stdin.read()
    os._exit(0)
os.wait()
"""


@pytest.mark.slow
def test_usage_includes_memory_of_live_children_and_cpu_time_of_exited_ones() -> None:
    reader = UsageReader()
    with subprocess.Popen(
        [sys.executable, "-S", "-c", FORKING_SCRIPT], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as process:
        assert process.stdout is not None
        process.stdout.readline()
        usage = reader.read({"start": process.pid})["start"]
    assert usage.cpu_s >= 0.08
    assert 30 * MIB < usage.memory < 60 * MIB
    assert reader.read({"start": process.pid}) == {}


def test_host_usage_is_below_capacity(tmp_path: Path) -> None:
    used, capacity = read_host_usage(tmp_path)
    assert 0 < used["memory"] < capacity["memory"]
    assert used["disk"] < capacity["disk"]
    assert "disk" not in read_host_usage(tmp_path / "missing")[0]


def test_malformed_request_counter_files_are_ignored(tmp_path: Path) -> None:
    counts = {"requests": 3, "errors": 1, "waited_us": 500_000}
    groups = {
        "shop.default": counts,
        "host": counts,  # Not a service group name.
        "a.b": {**counts, "errors": 10**400},
        "c.d": [],
    }
    for name, text in {
        "1-1": json.dumps(groups),
        "2-2": '{"shop',
        "3-3": "[]",
        "4-4": "[" * 10_000,
    }.items():
        (tmp_path / f"{name}.json").write_text(text)
    os.mkfifo(tmp_path / "5-5.json")
    assert read_request_counts(tmp_path) == {
        "1-1.json": {"shop.default": {"requests": 3, "errors": 1, "waited_s": 0.5}}
    }
    assert read_request_counts(tmp_path / "missing") == {}
