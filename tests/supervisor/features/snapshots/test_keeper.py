"""Tests of `SnapshotKeeper`, which saves a cluster's state to S3 and restores it on new hosts.

The tests run in virtual time. Reusing the directory `old` restarts the original host.
`read_web` returns the service's release, `word` setting and password, which are WEB, "saved" and
"first-value" in the snapshot. Exit code 7 means "unavailable".
"""

import asyncio
from dataclasses import replace

import pytest

from hart.ident import Ident
from steadlib.errors import UnavailableError
from supervisor.cluster.rollout.channel_poller import ChannelPoller
from supervisor.features.clouds.aws.cloud import AwsCloud
from supervisor.features.snapshots.content import decrypt, encrypt
from supervisor.features.snapshots.keeper import SnapshotKeeper
from supervisor.gossip.keys.identity import MemberKey
from supervisor.health.symptoms.symptom_watch import SymptomWatch
from supervisor.model.secrets import sealed
from supervisor.ring.member import Ring
from tests.support.sim.fleet.snapshots import (
    NEWER,
    WEB,
    new_host,
    read_web,
    run,
    set_up_web,
)
from tests.support.supervisor.real_supervisor import install_package
from tests.support.supervisor.secret_service import FILES

pytestmark = pytest.mark.slow
PARTS = [lambda host: SnapshotKeeper(host, "s3://bucket/t.snapshot")]
NEWEST = "t/web/3.0/20260103000000"


class FakeStore:
    """An in-memory S3 object with conditional writes."""

    data, writes, is_down = b"", 0, False

    async def read(self, limit):
        if self.is_down:
            raise UnavailableError("S3", "is down")
        return self.data, str(self.writes or "")

    async def write(self, data, *, replacing):
        assert replacing == str(self.writes or "")
        self.data, self.writes = data, self.writes + 1
        return True


@pytest.fixture
def store(tmp_path, monkeypatch):
    """Return a store with the snapshot of a host that was lost without notice."""
    store = FakeStore()
    monkeypatch.setattr(AwsCloud, "stored_object", lambda *_: store)
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.wait(1)
        set_up_web(host)
        host.wait(10)
    return store


@pytest.mark.parametrize(
    ("obstacle", "strategy"), [("S3 is down", "none"), ("an instance has not joined", "rolling")]
)
def test_an_empty_host_starts_nothing_until_it_can_restore(
    store, tmp_path, monkeypatch, obstacle, strategy
):
    store.is_down, writes = obstacle == "S3 is down", store.writes
    monkeypatch.setattr(Ring, "missing_hosts_reason", "" if store.is_down else obstacle)
    with new_host(tmp_path / "new", NEWER, parts=PARTS) as host:
        host.load("t/web", strategy=strategy, wait_s=0)
        host.wait(200)
        assert (host.start_times("web"), store.writes) == ([], writes)
        assert "the ring snapshot has not been restored" in host.service_status("web")["because"]
        assert "is not accepting changes yet" in run(
            host, "config", "apply", "web.default", "word=early", code=7
        )
        store.is_down = False
        monkeypatch.setattr(Ring, "missing_hosts_reason", "")
        host.until_state("web", "ready")
        assert read_web(host) == (WEB, "saved", "first-value")


def test_replaced_hosts_lose_secret_access_and_an_idle_ring_writes_nothing(store, tmp_path):
    for name in ("second", "third"):
        with new_host(tmp_path / name, parts=PARTS) as host:
            host.wait(20)
            writes = store.writes
            host.wait(100)
            assert store.writes == writes
            # A replaced host that could still read the secret would be listed as unknown.
            assert "unknown" not in run(host, "config", "secret-readers", "web.default")


def test_a_stopped_host_starts_without_the_store_and_then_catches_up(store, tmp_path):
    with new_host(tmp_path / "new", parts=PARTS) as host:
        host.wait(10)
        run(host, "config", "apply", "--secret", "web.default", "password", stdin="second-value")
        host.wait(10)
    store.is_down = True
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.until_state("web", "ready")
        store.is_down = False
        host.until(
            "the host has the new secret", lambda: read_web(host) == (WEB, "saved", "second-value")
        )


def roll_out(host, release):
    install_package(host.root, release, files=FILES)
    run(host, "rollout", "start", "web.default", "--release", release)
    host.until(
        "the rollout has ended",
        lambda: not host.send_command("deploy status", group="web.default")["open"],
    )


@pytest.mark.parametrize(
    "case", ["finished rollout", "open rollout", "newer release in the channel"]
)
def test_a_host_with_old_state_converges_in_an_empty_fleet(store, tmp_path, monkeypatch, case):
    async def read_head(*_, **__):
        return Ident.parse_full(NEWEST)

    with new_host(tmp_path / "new", NEWEST, parts=PARTS) as host:
        host.wait(10)
        host.load("t/web", strategy="rolling")
        roll_out(host, NEWER)
        host.send_command("config apply", group="web.default", body=b'word = "later"', wait_s=60)
        host.wait(10)
        if case == "open rollout":
            run(host, "rollout", "start", "web.default", "--release", NEWEST)
            run(host, "rollout", "pause", "web.default")
            host.wait(4)
        depots = type(host.internals.depots)
    # The original host returns while S3 is down, so it runs its old state until S3 is back.
    store.is_down, parts = True, [*PARTS]
    if case == "newer release in the channel":
        monkeypatch.setattr(depots, "poll_latest", read_head)
        parts.append(lambda host: ChannelPoller(host, host.rollouts, host.proposer))
    with new_host(tmp_path / "old", parts=parts) as host:
        host.until_state("web", "ready")
        for release in (NEWER, NEWEST):
            install_package(host.root, release, files=FILES)
        host.wait(100)
        assert read_web(host) == (WEB, "saved", "first-value")
        store.is_down = False
        host.wait(300)
        release = NEWEST if case == "newer release in the channel" else NEWER
        assert read_web(host) == (release, "later", "first-value")
        assert not host.send_command("deploy status", group="web.default")["open"]


def test_restarted_host_rejects_changes_until_it_has_read_the_snapshot(store, tmp_path):
    store.is_down = True
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.until_state("web", "ready")
        assert "is not accepting changes yet" in run(
            host, "config", "apply", "web.default", "word=early", code=7
        )


def test_a_host_that_returns_to_the_ring_without_a_restart_reads_the_snapshot_first(
    store, tmp_path, monkeypatch
):
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.wait(10)
        with monkeypatch.context() as pooled:
            pooled.setattr(
                Ring, "departure_reason", property(lambda _: "it is in a warm pool"), raising=False
            )
            host.wait(10)
        store.is_down = True
        assert "is not accepting changes yet" in run(
            host, "config", "apply", "web.default", "word=early", code=7
        )
        store.is_down = False
        host.wait(30)
        run(host, "config", "apply", "web.default", "word=later")


def test_a_damaged_snapshot_does_not_block_changes_after_a_reboot(store, tmp_path):
    store.data = store.data[:-1]
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.wait(10)
        run(host, "config", "apply", "web.default", "word=later")


def test_saving_continues_after_the_response_to_the_first_write_is_lost(tmp_path, monkeypatch):
    class LossyStore(FakeStore):
        async def write(self, data, *, replacing):
            await super().write(data, replacing=replacing)
            if self.writes == 1:
                raise UnavailableError("S3", "did not respond")
            return True

    store = LossyStore()
    monkeypatch.setattr(AwsCloud, "stored_object", lambda *_: store)
    with new_host(tmp_path / "old") as host:
        install_package(host.root, "t/plain/1.0/20260101000000")
        host.load("t/plain", strategy="rolling")
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.until_state("plain", "ready")
        host.wait(30)
        run(host, "config", "apply", "web.default", "word=saved")
        host.wait(30)
        assert (
            "web.default"
            in decrypt(store.data, host.internals.ring.keyring, thing="snapshot").groups
        )


def test_interrupted_restore_keeps_services_from_starting(store, tmp_path, monkeypatch):
    adopt = Ring.adopt

    async def adopt_one(ring, record):
        await adopt(ring, record)
        store.is_down = True
        raise UnavailableError("the disk", "has failed")

    monkeypatch.setattr(Ring, "adopt", adopt_one)
    with new_host(tmp_path / "new", parts=PARTS) as host:
        host.wait(5)
        host.kill_supervisor()
        host.wait(5)
        assert "has not been restored" in host.internals.sync.hold_reason


def test_hosts_that_cannot_reach_each_other_stop_rewriting_secrets(store, tmp_path):
    """Another host rewrites the snapshot with the secret encrypted only for itself.

    This host must keep both as readers. Otherwise, each would keep removing the other.
    """
    with new_host(tmp_path / "new", parts=PARTS) as host:
        host.wait(10)
        stored = decrypt(store.data, host.internals.ring.keyring, thing="snapshot")
        other = MemberKey(bytes(32))
        secret = sealed.seal("web.default", "password", "first-value", [other.public_key])
        record = host.internals.records.draft_document(
            "group/web.default/secret/password", secret.encode_body(), expect=None, author=other
        )
        rewritten = replace(
            stored,
            records=stored.records | {record},
            values={record.signature: "first-value"},
            hosts={other.public_key},
        )
        store.data = encrypt(rewritten, host.internals.ring.keyring, bytes(24))
        host.wait(60)
        assert (
            len(sealed.get_stored_secret(host.internals.records, "web.default", "password").readers)
            == 2
        )


def test_persistent_store_error_becomes_an_incident(store, tmp_path):
    def create_keeper(host):
        keeper = PARTS[0](host)
        host.parts.extend([keeper])
        return keeper

    store.is_down = True
    with new_host(
        tmp_path / "new",
        parts=[create_keeper, SymptomWatch],
    ) as host:
        host.wait(400)
        assert "S3 is down" in run(host, "incident", "list")


def test_a_store_that_never_responds_counts_as_unreachable(store, tmp_path):
    store.read = lambda _limit: asyncio.Event().wait()
    with new_host(tmp_path / "new", parts=PARTS) as host:
        host.wait(40)
        assert "did not respond" in run(
            host, "config", "apply", "web.default", "word=early", code=7
        )


def test_a_freeze_does_not_keep_a_returning_host_on_a_release_that_was_rolled_back(store, tmp_path):
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.wait(10)
        roll_out(host, NEWER)
        host.wait(10)
    with new_host(tmp_path / "new", NEWER, parts=PARTS) as host:
        host.wait(10)
        host.load("t/web", strategy="rolling")
        host.send_command("deploy rollback", group="web.default", wait_s=60)
        run(host, "rollout", "freeze", "web.default")
        host.wait(10)
    store.is_down = True
    with new_host(tmp_path / "old", parts=PARTS) as host:
        host.wait(30)
        store.is_down = False
        host.wait(200)
        assert host.service_status("web")["release"] == WEB
