"""Test the alert rules and the dashboard in examples/monitoring.

A real Prometheus server scrapes three supervisors and a depot.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import urllib.parse
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from hart.root import Root
from tests.support.certificates.loopback import self_signed
from tests.support.documented_commands import assert_commands_exist
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.ring.queries import EPHEMERAL_PORTS, WEB, get_ring_status, read_journal_entries
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor
from tests.support.waiting import DEADLINE_S, until

EXAMPLE = PROJECT / "examples" / "monitoring"
RULES, DASHBOARD = EXAMPLE / "rules.yml", EXAMPLE / "dashboard.json"
MIN_SCRAPES = 4  # This applies to each target. Rates need at least two samples.
# These alerts may fire because the test certificate expires soon and the disk may be nearly full.
TOLERATED_ALERTS = {"SteadCertificateEnds", "SteadDepotDiskSpace"}
needs_prometheus = pytest.mark.skipif(
    shutil.which("prometheus") is None,
    reason="Prometheus is not installed: apt-get install prometheus",
)


@needs_prometheus
def test_rules_fire_when_they_should() -> None:
    result = subprocess.run(
        ["promtool", "test", "rules", EXAMPLE / "rules_test.yml"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr


def test_commands_in_alerts_and_panels_exist() -> None:
    for file in EXAMPLE.iterdir():
        assert_commands_exist(file.read_text())


class Prometheus:
    """A client for the test's Prometheus server."""

    def __init__(self, url: str, log: Path) -> None:
        self.url, self._log = url, log

    def get(self, path: str, **query: str) -> Any:
        try:
            with urllib.request.urlopen(
                f"{self.url}/api/v1/{path}?{urllib.parse.urlencode(query)}", timeout=20
            ) as response:
                return json.loads(response.read())["data"]
        except urllib.error.HTTPError as error:
            with error:
                pytest.fail(f"{query}: {error.read().decode()}")

    def until(self, what: str, condition: Callable[[], object]) -> None:
        until(
            what,
            condition,
            retry_on=(),
            interval_s=0.1,
            details=lambda: self._log.read_text()[-3000:],
        )

    def count_scrapes(self) -> list[int]:
        """Return the number of successful scrapes of each target."""
        return [
            int(row["value"][1])
            for row in self.get("query", query="sum_over_time(up[5m])")["result"]
        ]


def build_configuration(targets: Mapping[str, list[str]]) -> str:
    """Return the example configuration with the test's targets and a short scrape interval."""
    text = (
        (EXAMPLE / "prometheus.yml")
        .read_text()
        .replace("scrape_interval: 15s", "scrape_interval: 300ms\n  evaluation_interval: 300ms")
    )
    text = text.replace(
        "job_name: stead-depot\n    scheme: https", "job_name: stead-depot\n    scheme: http"
    )
    for job, addresses in targets.items():
        text, count = re.subn(
            rf"(job_name: {job}\b(?!-).*?targets: )\[.*?\]",
            rf"\1{json.dumps(addresses)}",
            text,
            count=1,
            flags=re.DOTALL,
        )
        assert count == 1, job
    return text


@contextmanager
def running_prometheus(path: Path) -> Iterator[Prometheus]:
    """Run Prometheus with the configuration in the directory `path`."""
    log, listen = path / "log", f"127.0.0.1:{free_port()}"
    options = [
        f"--config.file={path / 'prometheus.yml'}",
        f"--storage.tsdb.path={path / 'data'}",
        f"--web.listen-address={listen}",
    ]
    with (
        log.open("wb") as out,
        subprocess.Popen(["prometheus", *options], stdout=out, stderr=out) as process,
    ):
        server = Prometheus(f"http://{listen}", log)
        try:
            server.until(
                "Prometheus is ready",
                lambda: (
                    "Server is ready to receive" in log.read_text() or process.poll() is not None
                ),
            )
            assert process.poll() is None, log.read_text()
            yield server
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def prometheus(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """Yield a Prometheus that has scraped a depot and three supervisors after a rollout."""
    path = tmp_path_factory.mktemp("monitoring")
    files = path / "prometheus"
    shutil.copytree(EXAMPLE, files)
    tls = self_signed(path, "server")
    shutil.copy(tls.certificate, files / "ca.pem")
    with ExitStack() as stack:
        depot_server = stack.enter_context(depot(path / "depot"))
        hosts = list[RealSupervisor]()
        for name in ("a", "b", "c"):
            root = Root(path / name)
            install_package(root, WEB)
            hosts.append(
                stack.enter_context(
                    run_supervisor(
                        root, *EPHEMERAL_PORTS, f"--key={tls.key}", f"--certs={tls.certificate}"
                    )
                )
            )
        first = hosts[0]
        for host in hosts[1:]:
            host.send_command("ring join", addresses=[get_ring_status(first)["address"]])
        first.until(
            "all hosts have joined the ring",
            lambda: all(get_ring_status(host)["counts"]["alive"] == len(hosts) for host in hosts),
        )
        for host in hosts:
            host.load("t/web", strategy="rolling")
        first.send_command(
            "deploy start", group="web.default", release=WEB, by="ann", wait_s=DEADLINE_S
        )
        (files / "stead-token").write_text(
            first.send_command("sup token create", name="prometheus", role="view")["token"]
        )
        targets = {
            "stead": [get_gateway_address(host) for host in hosts],
            "stead-depot": [depot_server.url.removeprefix("http://")],
        }
        (files / "prometheus.yml").write_text(build_configuration(targets))
        server = stack.enter_context(running_prometheus(files))
        server.until(
            "all targets are scraped",
            lambda: (
                [count >= MIN_SCRAPES for count in server.count_scrapes()]
                == [True] * (len(hosts) + 1)
            ),
        )
        yield server


def get_gateway_address(host: RealSupervisor) -> str:
    """Return the address of the supervisor's HTTP server, from its journal messages (`because`)."""
    return [
        line["because"]
        for line in read_journal_entries(host)
        if line["because"].startswith("listening on ")
    ][-1].rpartition("/")[2]


def panel_queries() -> Iterator[str]:
    dashboard = json.loads(DASHBOARD.read_text())
    for panel in dashboard["panels"]:
        for target in panel.get("targets", ()):
            yield (
                target["expr"]
                .replace("$__rate_interval", "1m")
                .replace("$ring", "prod")
                .replace("$group", ".*")
            )


def extract_selectors(query: str) -> set[str]:
    """Return the series selectors in a query, keeping only exact label matches."""
    result = set()
    for name, labels in re.findall(r"\b((?:stead|process)_\w+|up\b)(\{[^}]*\})?", query):
        exact_labels = re.findall(r'\w+="[^"]*"', labels)
        result.add(f"{name}{{{', '.join(exact_labels)}}}")
    return result


def find_missing_series(prometheus: Prometheus, queries: Iterable[str]) -> list[str]:
    """Return the selectors in the queries that match no scraped series.

    A counter that was never incremented has only metadata, which counts as a match.
    """
    used, described = (
        set[str]().union(*map(extract_selectors, queries)),
        {f"{name}{{}}" for name in prometheus.get("metadata")},
    )
    return [
        selector
        for selector in sorted(used - described)
        if not prometheus.get("series", **{"match[]": selector})
    ]


@needs_prometheus
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_every_dashboard_panel_has_data(prometheus: Prometheus) -> None:
    """A renamed metric or label leaves a panel empty, without an error."""
    empty = [
        query for query in panel_queries() if not prometheus.get("query", query=query)["result"]
    ]
    assert empty == []
    assert find_missing_series(prometheus, panel_queries()) == []


@needs_prometheus
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_rules_read_metrics_that_exist_and_a_healthy_ring_causes_no_alert(
    prometheus: Prometheus,
) -> None:
    rules = [rule for group in prometheus.get("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == RULES.read_text().count("- alert:")
    assert [rule["lastError"] for rule in rules if rule["health"] == "err"] == []
    assert find_missing_series(prometheus, (rule["query"] for rule in rules)) == []
    prometheus.until(
        "only tolerated alerts remain",
        lambda: (
            {alert["labels"]["alertname"] for alert in prometheus.get("alerts")["alerts"]}
            <= TOLERATED_ALERTS
        ),
    )
