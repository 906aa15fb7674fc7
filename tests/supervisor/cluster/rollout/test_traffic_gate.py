"""Tests for the traffic gate, which fails a rollout if the new instance returns HTTP errors.

A simulated reverse proxy sends requests in virtual time. With `overlap`, the old and new instances
run side by side, and a split sends a growing share of the requests to the new one.
"""

import asyncio
from contextlib import contextmanager
from random import Random

import pytest

from hart.root import Root
from supervisor.base.part import FunctionPart
from supervisor.cluster.rollout import traffic_gate
from supervisor.features.projects.messages import CheckProject
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.model.traffic.error_counter import Increase
from supervisor.model.traffic.responses import GroupCounters, SplitResponses
from supervisor.model.verdict import Level
from supervisor.service import request_counters
from supervisor.service.host import HostResources
from tests.support.sim.traffic import Counter
from tests.support.supervisor.overlap_service import WEB, WEB_2, get_serving_release
from tests.support.supervisor.real_supervisor import DEFAULT_TOML, config_template, install_package
from tests.support.supervisor.simulated_supervisor import simulated

pytestmark = pytest.mark.slow
GROUP = "web.default"
BAD_WORD = "broken"


class Proxy:
    """A fake proxy that sends 20 requests per second according to the service's traffic split."""

    def __init__(self):
        self.error_rates = {}  # Keyed by release or by the value of the `word` setting.
        self.broken_pages, self.missing_pages = set(), set()
        self.has_traffic = True
        self.failed = 0
        self.shares = []
        self._rng = Random(1)
        self._total, self._sides, self._split_id = Counter(), (Counter(), Counter()), ""

    def identify(self, *, is_new):
        """Return the release and the `word` setting of the old or new instance."""
        service = self.host.services["web"]
        run = service.run if is_new else service.overlap.serving_old_run or service.run
        return {str(run.prepared.package.ident), (run.applied_cfg or run.cfg)["word"]}

    async def run(self, host):
        self.host = host
        while True:
            await asyncio.sleep(0.05)
            member = "web" in host.services and host.services["web"].published.last_member
            if self.has_traffic and member and member.web and member.serving:
                self._serve(member.web.split)

    def _serve(self, split):
        is_new = split is not None and self._rng.random() < split.share
        rate = max(self.error_rates.get(name, 0) for name in self.identify(is_new=is_new))
        client, is_error = self._rng.randrange(16), self._rng.random() < rate
        self.failed += is_error
        self._total.add(client, is_error)
        if split is not None:
            if split.id != self._split_id:
                self._sides, self._split_id = (Counter(), Counter()), split.id
                self.shares.append(split.share)
            # Index 0 counts the new instance's responses, and index 1 the old instance's.
            self._sides[not is_new].add(client, is_error)

    def read_files(self, *_):
        split = SplitResponses(*(side.read() for side in self._sides))
        return {"1.json": {GROUP: GroupCounters(self._total.read(), self._split_id, split)}}

    async def find_page_error(self, address, web, path, *, is_marked=False, must_exist=False):
        names = self.identify(is_new=is_marked)
        if must_exist and names & self.missing_pages:
            return "returns HTTP 404"
        return "returns HTTP 500" if names & self.broken_pages else ""


@pytest.fixture
def proxy(monkeypatch, tmp_path):
    proxy = Proxy()
    monkeypatch.setattr(request_counters, "read_counter_files", proxy.read_files)
    monkeypatch.setattr(traffic_gate, "find_page_error", proxy.find_page_error)
    monkeypatch.setattr(
        HostResources,
        "refresh_request_counters",
        lambda host: host.request_counters.refresh([tmp_path]),
    )
    return proxy


@contextmanager
def running_host(tmp_path, proxy, *, overlap=True, **policy):
    root = Root(tmp_path / "root")
    metafiles = {
        "service.toml": f"overlap = {str(overlap).lower()}\n[health]\nexec = 'true'\n",
        "default.toml": f"port = 80\n{DEFAULT_TOML}",
        "EXPORTS": "port=port\n",
    }
    files = {"config/service.json": config_template()}
    install_package(root, WEB, metafiles=metafiles, files=files)
    parts = [
        lambda host: host.parts[SymptomWatch],
        lambda host: FunctionPart("proxy", lambda: proxy.run(host)),
    ]
    with simulated(root, in_ring=True, parts=parts) as host:
        host.apply(GROUP, 1, 'web.domains = "shop.example.org"\n')
        host.load("t/web", strategy="rolling", policy={"traffic_check": "errors", **policy})
        host.wait(90)
        install_package(root, WEB_2, metafiles=metafiles, files=files)
        yield host


def await_result(host):
    host.until(
        "the rollout ends", lambda: not host.send_command("deploy status", group=GROUP)["open"]
    )
    return host.send_command("deploy status", group=GROUP)["result"]


def deploy(host, **fields):
    host.send_command("deploy start", group=GROUP, **(fields or {"release": WEB_2}))
    return await_result(host)


def list_topics(host):
    return [row.get("topic") for row in host.send_command("incident list")["incidents"]]


def test_a_good_release_gets_the_requests_in_steps(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        assert deploy(host) == "done"
        # The new instance gets 10% and then 25% of the requests before it takes over.
        assert (get_serving_release(host), proxy.shares) == (WEB_2, [0.1, 0.25])
        assert host.internals.services["web"].published.last_member.web.split is None


@pytest.mark.parametrize("error_rate", [1.0, 0.2])
@pytest.mark.parametrize("change", [{"release": WEB_2}, {"body": b'word = "broken"'}])
def test_a_failing_update_never_replaces_the_old_instance(tmp_path, proxy, change, error_rate):
    with running_host(tmp_path, proxy) as host:
        old_instance = host.holder.running()["web"]
        proxy.error_rates = {WEB_2: error_rate, BAD_WORD: error_rate}
        assert deploy(host, **change) == "rolled back"
        host.wait(30)
        assert host.holder.running() == {"web": old_instance}
        # The gate needs a few errors to decide, but users must see only a handful.
        assert 3 <= proxy.failed <= 16


def test_a_failing_release_without_overlap_is_compared_with_the_time_before(tmp_path, proxy):
    with running_host(tmp_path, proxy, overlap=False) as host:
        proxy.error_rates = {WEB_2: 0.5}
        assert deploy(host) == "rolled back"
        assert get_serving_release(host) == WEB


def test_an_outage_that_hits_both_releases_does_not_roll_back(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        proxy.error_rates = {WEB: 1.0, WEB_2: 1.0}
        assert deploy(host) == "done"


@pytest.mark.parametrize("overlap", [True, False])
@pytest.mark.parametrize(("broken", "result"), [({WEB_2}, "rolled back"), ({WEB, WEB_2}, "done")])
def test_without_traffic_the_home_page_decides(tmp_path, proxy, overlap, broken, result):
    """A broken page counts against the new release only if it works with the old one."""
    proxy.has_traffic, proxy.broken_pages = False, broken
    with running_host(tmp_path, proxy, overlap=overlap) as host:
        assert deploy(host) == result


@pytest.mark.parametrize(("missing", "result"), [({WEB_2}, "rolled back"), ({WEB, WEB_2}, "done")])
def test_a_home_page_must_not_disappear(tmp_path, proxy, missing, result):
    proxy.has_traffic, proxy.missing_pages = False, missing
    with running_host(tmp_path, proxy) as host:
        assert deploy(host) == result


def test_traffic_that_begins_with_the_update_is_judged(tmp_path, proxy):
    proxy.has_traffic, proxy.error_rates = False, {WEB_2: 1.0}
    with running_host(tmp_path, proxy) as host:
        host.send_command("deploy start", group=GROUP, release=WEB_2)
        host.wait(11)
        proxy.has_traffic = True
        assert await_result(host) == "rolled back"


def test_the_checks_end_before_a_short_deadline_fails_a_good_release(tmp_path, proxy):
    with running_host(tmp_path, proxy, min_healthy_time="5s", deadline="17s") as host:
        assert deploy(host) == "done"


def test_an_aborted_rollout_ends_the_split(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        old_instance = host.holder.running()["web"]
        host.send_command("deploy start", group=GROUP, release=WEB_2)
        host.until("the split begins", lambda: proxy.shares)
        host.send_command("deploy abort", group=GROUP)
        assert await_result(host) == "aborted"
        assert host.holder.running()["web"] == old_instance
        assert host.internals.services["web"].published.last_member.web.split is None


def test_a_restart_during_the_check_is_checked_again(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        host.send_command("deploy start", group=GROUP, release=WEB_2)
        host.until("the split begins", lambda: proxy.shares)
        host.send_command("restart", name="web", wait_s=0)
        assert await_result(host) == "done"
        # The restart repeats the first step.
        assert (get_serving_release(host), proxy.shares) == (WEB_2, [0.1, 0.1, 0.25])


def test_a_new_supervisor_repeats_an_interrupted_check(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        proxy.error_rates = {WEB_2: 1.0}
        host.send_command("deploy start", group=GROUP, release=WEB_2)
        host.until("the split begins", lambda: proxy.shares)
        host.kill_supervisor()
        assert await_result(host) == "rolled back"
        assert proxy.failed <= 16


def test_without_the_check_a_regression_is_an_incident_until_the_rollback(tmp_path, proxy):
    with running_host(tmp_path, proxy, traffic_check="off") as host:
        proxy.error_rates = {WEB_2: 0.2}
        assert deploy(host) == "done"
        host.wait(75)
        (incident,) = host.send_command("incident list")["incidents"]
        assert (incident["event"], incident["topic"]) == ("degraded", "release")
        assert WEB_2 in incident["because"]
        host.send_command("deploy rollback", group=GROUP)
        await_result(host)
        assert list_failed_checks(host) == []


def list_failed_checks(host):
    checks = CheckProject.read_reply(host.send_command(CheckProject.command_name(), service="web"))
    return [check for check in checks.checks if check.result is Level.FAILED]


def test_an_outage_is_an_incident_without_any_update(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        proxy.error_rates = {WEB: 1.0}
        host.wait(45)
        assert list_topics(host) == ["responses"]
        proxy.error_rates = {}
        host.wait(45)
        assert list_topics(host) == []


def test_repeated_crashes_are_a_problem_but_a_single_one_is_not(tmp_path, proxy):
    with running_host(tmp_path, proxy) as host:
        counts = []
        for _ in range(2):
            host.exit("web", code=1)
            host.wait(30)
            counts.append(len(list_failed_checks(host)))
        assert (counts, list_topics(host)) == ([0, 1], ["crashes"])


@pytest.mark.parametrize(
    ("increases", "result"),
    [([0, 40], "rolled back"), ([40, 40], "done"), ([0, None], "rolled back"), ([None], "done")],
)
def test_a_prometheus_counter_can_fail_an_update(tmp_path, proxy, monkeypatch, increases, result):
    """`increases` are the counter's errors before and after the update. None means unreadable."""
    remaining = iter(increases)

    async def measure_increase(counter, period_s):
        await asyncio.sleep(period_s)
        return None if (errors := next(remaining)) is None else Increase(errors, period_s)

    monkeypatch.setattr(traffic_gate, "measure_increase", measure_increase)
    with running_host(tmp_path, proxy, traffic_check="off", error_counter="errors@9102") as host:
        assert deploy(host) == result
