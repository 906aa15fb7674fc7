"""The alerts and the dashboard of examples/monitoring, with a real Prometheus that scrapes three
supervisors and a depot.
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
from tests.support.documented_commands import commands_exist
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.ring.queries import OWN_PORTS, WEB, journal, status
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import Supervised, lay_package, supervised
from tests.support.waiting import DEADLINE_S, until

EXAMPLE = PROJECT / "examples" / "monitoring"
RULES, DASHBOARD = EXAMPLE / "rules.yml", EXAMPLE / "dashboard.json"
SCRAPES = 4  # of each target: rates need two
# the tests' certificate is short, and their disk may be full
OWN_ALERTS = {"SteadCertificateEnds", "SteadDepotDiskSpace"}
needs_prometheus = pytest.mark.skipif(
    shutil.which("prometheus") is None,
    reason="Prometheus is not installed: apt-get install prometheus",
)


@needs_prometheus
def test_rules_fire_when_they_should() -> None:
    done = subprocess.run(
        ["promtool", "test", "rules", EXAMPLE / "rules_test.yml"],
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_commands_in_alerts_and_panels_exist() -> None:
    for file in EXAMPLE.iterdir():
        commands_exist(file.read_text())


class Prometheus:
    """A server of its own on loopback."""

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

    def until(self, what: str, true: Callable[[], object]) -> None:
        until(
            what, true, retry_on=(), interval_s=0.1, details=lambda: self._log.read_text()[-3000:]
        )

    def scrapes(self) -> list[int]:
        """Of each target that answers."""
        return [
            int(row["value"][1])
            for row in self.get("query", query="sum_over_time(up[5m])")["result"]
        ]


def configuration(targets: Mapping[str, list[str]]) -> str:
    """The example's, with other targets, which are scraped all the time."""
    text = (
        (EXAMPLE / "prometheus.yml")
        .read_text()
        .replace("scrape_interval: 15s", "scrape_interval: 300ms\n  evaluation_interval: 300ms")
    )
    text = text.replace(
        "job_name: stead-depot\n    scheme: https", "job_name: stead-depot\n    scheme: http"
    )
    for job, found in targets.items():
        text, count = re.subn(
            rf"(job_name: {job}\b(?!-).*?targets: )\[.*?\]",
            rf"\1{json.dumps(found)}",
            text,
            count=1,
            flags=re.DOTALL,
        )
        assert count == 1, job
    return text


@contextmanager
def prometheus(path: Path) -> Iterator[Prometheus]:
    """A server in the folder of its configuration."""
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
        made = Prometheus(f"http://{listen}", log)
        try:
            made.until(
                "Prometheus is ready",
                lambda: (
                    "Server is ready to receive" in log.read_text() or process.poll() is not None
                ),
            )
            assert process.poll() is None, log.read_text()
            yield made
        finally:
            process.terminate()


@pytest.fixture(scope="module")
def scraped(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Prometheus]:
    """Three supervisors with a service, which has had a rollout, and a depot; each has been scraped
    some times.
    """
    path = tmp_path_factory.mktemp("monitoring")
    files = path / "prometheus"
    shutil.copytree(EXAMPLE, files)
    tls = self_signed(path, "server")
    shutil.copy(tls.certificate, files / "ca.pem")
    with ExitStack() as stack:
        served = stack.enter_context(depot(path / "depot"))
        hosts = list[Supervised]()
        for name in ("a", "b", "c"):
            root = Root(path / name)
            lay_package(root, WEB)
            hosts.append(
                stack.enter_context(
                    supervised(root, *OWN_PORTS, f"--key={tls.key}", f"--certs={tls.certificate}")
                )
            )
        first = hosts[0]
        for host in hosts[1:]:
            host.ask("ring join", addresses=[status(first)["address"]])
        first.until(
            "they are together",
            lambda: all(status(host)["counts"]["alive"] == len(hosts) for host in hosts),
        )
        for host in hosts:
            host.load("t/web", strategy="rolling")
        first.ask("deploy start", group="web.default", release=WEB, by="ann", wait_s=DEADLINE_S)
        (files / "stead-token").write_text(
            first.ask("sup token create", name="prometheus", role="view")["token"]
        )
        targets = {
            "stead": [gateway(host) for host in hosts],
            "stead-depot": [served.url.removeprefix("http://")],
        }
        (files / "prometheus.yml").write_text(configuration(targets))
        made = stack.enter_context(prometheus(files))
        made.until(
            "all are scraped",
            lambda: [count >= SCRAPES for count in made.scrapes()] == [True] * (len(hosts) + 1),
        )
        yield made


def gateway(host: Supervised) -> str:
    """Its address."""
    return [
        line["because"] for line in journal(host) if line["because"].startswith("listening on ")
    ][-1].rpartition("/")[2]


def panel_queries() -> Iterator[str]:
    board = json.loads(DASHBOARD.read_text())
    for panel in board["panels"]:
        for target in panel.get("targets", ()):
            yield (
                target["expr"]
                .replace("$__rate_interval", "1m")
                .replace("$ring", "prod")
                .replace("$group", ".*")
            )


def selectors(query: str) -> set[str]:
    """The series that a query reads: their names, and the labels that must have a given value."""
    found = set()
    for name, labels in re.findall(r"\b((?:stead|process)_\w+|up\b)(\{[^}]*\})?", query):
        fixed = re.findall(r'\w+="[^"]*"', labels)
        found.add(f"{name}{{{', '.join(fixed)}}}")
    return found


def missing(scraped: Prometheus, queries: Iterable[str]) -> list[str]:
    """What they read and no scrape has. A counter without events has a description only."""
    read, described = (
        set[str]().union(*map(selectors, queries)),
        {f"{name}{{}}" for name in scraped.get("metadata")},
    )
    return [
        each for each in sorted(read - described) if not scraped.get("series", **{"match[]": each})
    ]


@needs_prometheus
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_every_panel_shows_something(scraped: Prometheus) -> None:
    """A renamed metric or label leaves a panel empty, without an error."""
    empty = [query for query in panel_queries() if not scraped.get("query", query=query)["result"]]
    assert empty == []
    assert missing(scraped, panel_queries()) == []


@needs_prometheus
@pytest.mark.slow
@pytest.mark.timeout(600)
def test_rules_read_metrics_that_exist_and_a_healthy_ring_causes_no_alert(
    scraped: Prometheus,
) -> None:
    rules = [rule for group in scraped.get("rules")["groups"] for rule in group["rules"]]
    assert len(rules) == RULES.read_text().count("- alert:")
    assert [rule["lastError"] for rule in rules if rule["health"] == "err"] == []
    assert missing(scraped, (rule["query"] for rule in rules)) == []
    scraped.until(
        "only these are left",
        lambda: (
            {alert["labels"]["alertname"] for alert in scraped.get("alerts")["alerts"]}
            <= OWN_ALERTS
        ),
    )
