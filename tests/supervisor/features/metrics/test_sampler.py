"""Tests of metrics sampling and of `stead metrics`, which prints the metrics, in virtual time."""

from __future__ import annotations

import json
from pathlib import Path

from hart.root import Root
from supervisor.features.metrics.sampler import Sampler
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_restart_count_survives_a_supervisor_restart(tmp_path: Path) -> None:
    root = Root(tmp_path)
    install_package(root, "t/web/1.0/20260101000000")
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/web")
        assert "metrics are sampled once a minute" in host.stead("metrics", "web").stderr
        host.wait(61)
        host.exit("web", code=1)
        host.wait(61)
        host.kill_supervisor()
        host.wait(64)
        report = json.loads(host.stead("metrics", "web", "--json", "--span", "week").stdout)
        assert (report["of"], sum(filter(None, report["figures"]["restarts"]))) == (
            "web.default",
            1,
        )
        assert "restarts\t1 total" in host.stead("metrics", "web").stdout
        assert "serving\t1\t" in host.stead("metrics", "--ring").stdout
        assert [line.split("\t")[0] for line in host.stead("metrics").stdout.splitlines()] == [
            "processor",
            "memory",
            "disk",
        ]
        assert "is not loaded" in host.stead("metrics", "db").stderr


def test_write_failure_is_logged_once_and_retried(tmp_path: Path) -> None:
    with simulated(Root(tmp_path), parts=[lambda host: host.parts[Sampler]]) as host:
        host.settings.metrics_path.symlink_to(tmp_path / "missing" / "figures")
        host.wait(125)
        assert host.log().count("cannot store metrics") == 1
        assert "cannot store metrics" in host.stead("metrics").stderr
        (tmp_path / "missing").mkdir()
        host.wait(125)
        assert host.send_command("figures")["trouble"] is None
        assert "memory" in host.send_command("figures")["figures"]


def test_proxy_request_counts_are_attributed_to_the_backend_group(
    tmp_path: Path,
) -> None:
    root = Root(tmp_path)
    install_package(
        root, "t/front/1.0/20260101000000", metafiles={"service.toml": "routes = true\n"}
    )
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/front")
        host.wait(61)
        (directory := root.service("front") / "var" / "requests").mkdir(parents=True)
        (directory / "1-1.json").write_text(
            '{"shop.default": {"requests": 120, "errors": 3, "waited_us": 6000000}}'
        )
        host.wait(125)
        metrics = host.send_command("figures", name="shop.default")["figures"]
        assert {name: max(filter(None, values)) for name, values in metrics.items()} == {
            "requests": 2,  # Per second: 120 in one minute.
            "errors": 3,
            "latency": 0.05,  # 6 s of waiting / 120 requests
        }


def test_temporarily_unreadable_counters_are_not_counted_twice(tmp_path: Path) -> None:
    root = Root(tmp_path)
    install_package(
        root, "t/front/1.0/20260101000000", metafiles={"service.toml": "routes = true\n"}
    )
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/front")
        host.wait(61)
        (directory := root.service("front") / "var" / "requests").mkdir(parents=True)
        counts = '{"shop.default": {"requests": 120, "errors": 3, "waited_us": 0}}'
        for text in (counts, "damaged", counts):
            (directory / "1-1.json").write_text(text)
            host.wait(64)
        assert (
            sum(
                filter(None, host.send_command("figures", name="shop.default")["figures"]["errors"])
            )
            == 3
        )
