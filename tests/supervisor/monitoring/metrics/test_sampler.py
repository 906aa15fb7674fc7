"""A supervisor in virtual time samples its services, and `stead figures` shows them."""

from __future__ import annotations

import json
from pathlib import Path

from hart.root import Root
from supervisor.monitoring.metrics.sampler import Sampler
from tests.support.supervisor.real_supervisor import lay_package
from tests.support.supervisor.simulated_supervisor import simulated


def test_restarts_are_counted_and_kept_over_the_end_of_the_supervisor(tmp_path: Path) -> None:
    root = Root(tmp_path)
    lay_package(root, "t/web/1.0/20260101000000")
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/web")
        assert "metrics are sampled once a minute" in host.stead("figures", "web").stderr
        host.wait(61)
        host.exit("web", code=1)
        host.wait(61)
        host.kill_supervisor()
        host.wait(64)
        shown = json.loads(host.stead("figures", "web", "--json", "--span", "week").stdout)
        assert (shown["of"], sum(filter(None, shown["figures"]["restarts"]))) == ("web.default", 1)
        assert "restarts\t1 total" in host.stead("figures", "web").stdout
        assert "serving\t1\t" in host.stead("figures", "--ring").stdout
        assert [line.split("\t")[0] for line in host.stead("figures").stdout.splitlines()] == [
            "processor",
            "memory",
            "disk",
        ]
        assert "is not loaded" in host.stead("figures", "db").stderr


def test_a_file_that_cannot_be_written_is_reported_once_and_tried_again(tmp_path: Path) -> None:
    with simulated(Root(tmp_path), parts=[lambda host: host.parts[Sampler]]) as host:
        host.settings.metrics_path.symlink_to(tmp_path / "missing" / "figures")
        host.wait(125)
        assert host.log().count("cannot store metrics") == 1
        assert "cannot store metrics" in host.stead("figures").stderr
        (tmp_path / "missing").mkdir()
        host.wait(125)
        assert host.ask("figures")["trouble"] is None
        assert "memory" in host.ask("figures")["figures"]


def test_what_a_web_server_counts_is_a_figure_of_the_group_that_got_the_requests(
    tmp_path: Path,
) -> None:
    root = Root(tmp_path)
    lay_package(root, "t/front/1.0/20260101000000", metafiles={"service.toml": "routes = true\n"})
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/front")
        host.wait(61)
        (folder := root.service("front") / "var" / "requests").mkdir(parents=True)
        (folder / "1-1.json").write_text(
            '{"shop.default": {"requests": 120, "errors": 3, "waited_us": 6000000}}'
        )
        host.wait(125)
        found = host.ask("figures", name="shop.default")["figures"]
        assert {name: max(filter(None, values)) for name, values in found.items()} == {
            "requests": 2,
            "errors": 3,
            "latency": 0.05,
        }


def test_counts_that_could_not_be_read_for_a_while_are_not_counted_again(tmp_path: Path) -> None:
    root = Root(tmp_path)
    lay_package(root, "t/front/1.0/20260101000000", metafiles={"service.toml": "routes = true\n"})
    with simulated(root, parts=[lambda host: host.parts[Sampler]]) as host:
        host.load("t/front")
        host.wait(61)
        (folder := root.service("front") / "var" / "requests").mkdir(parents=True)
        counts = '{"shop.default": {"requests": 120, "errors": 3, "waited_us": 0}}'
        for text in (counts, "damaged", counts):
            (folder / "1-1.json").write_text(text)
            host.wait(64)
        assert sum(filter(None, host.ask("figures", name="shop.default")["figures"]["errors"])) == 3
