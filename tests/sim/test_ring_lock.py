"""Test the ring lock, which limits the damage that a compromised host can do.

A locked ring (cluster) accepts only changes that a listed operator has signed, and a host needs a
permit to join a service group. Channel updates, rollbacks and Auto Scaling must still work
unattended. A pin is an operator list that is set locally on a host, for example at launch.

Commands run as the operator ann until a test logs in as another user. The users "nobody" and
"thief" are not operators.
"""

import json
from functools import reduce

import pytest

from hart.ident import Ident
from steadlib.errors import DeniedError, UnavailableError
from steadlib.wire import encode
from supervisor.base import clock
from supervisor.gossip.concurrency.lineage import decode_fields
from supervisor.model.lock.operators_file import parse_operators
from supervisor.model.secrets import sealed
from supervisor.ring.lock import files
from supervisor.ring.lock.core import progress
from supervisor.ring.lock.core.proofs import Proof, get_subject, parse_canonical
from tests.support.ring.stolen_host import StolenHost
from tests.support.sim.fleet.commands import (
    GROUP,
    configure,
    list_conflicts,
    list_readers,
    run,
    set_password,
    start_web,
)
from tests.support.sim.fleet.fleet import RING, simulated_fleet
from tests.support.sim.fleet.locked_ring import (
    allow_new_hosts,
    fleet,
    list_documents,
    list_members,
    lock,
    people,
)
from tests.support.sim.fleet.service import CRASHES, PACKAGE
from tests.support.supervisor.real_supervisor import install_package

__all__ = ["fleet", "people"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
DENIED = DeniedError.exit_code


def apply_config(host, text, group=GROUP):
    return host.stead("config", "apply", group, "-", "--no-wait", stdin=text)


def test_locking_restarts_no_service_and_later_changes_need_a_signature(fleet, people):
    a, b, c = start_web(fleet, "rolling", 3)
    configure(a, 'word = "before"')
    fleet.until_serving(word="before")
    set_password(a, "old", "--for", "h1,h2,h3")
    fleet.until_serving(password="old")
    fleet.wait(60)
    process_count, documents = len(fleet.processes), list_documents(a)
    lock(b, people)
    fleet.wait(120)
    assert len(fleet.processes) == process_count
    # Locking loses no replicated document, and the hosts agree on the new set.
    assert documents <= list_documents(a) == list_documents(c)
    assert list_members(a) == ["h1", "h2", "h3"]

    people.log_in("nobody")
    assert apply_config(c, 'word = "unsigned"').returncode == DENIED
    people.log_in("ann")
    assert apply_config(c, 'word = "signed"').returncode == 0
    fleet.until_serving(word="signed")
    set_password(b, "new")
    fleet.until_serving(word="signed", password="new")
    c.restart()
    fleet.until_serving(word="signed", password="new")
    assert json.loads(run(c, "ring", "operators", "--json"))["locked"]


@pytest.mark.parametrize("changes_after_lock", [False, True])
def test_no_forgery_of_a_stolen_host_is_accepted(fleet, people, tmp_path, changes_after_lock):
    a, b = start_web(fleet, "rolling")
    fleet.publish("t/blog/1")
    stolen = fleet.add_host(load=False)
    old_records = []

    def change_everything(word):
        run(a, "config", "apply", GROUP, f"word={word}")
        set_password(a, word, "--for", "h1,h2,h3" if word == "one" else "h1,h2")
        (tmp_path / "motd").write_text(word)
        run(a, "file", "upload", GROUP, str(tmp_path / "motd"))
        run(a, "sup", "token", "create", "--name", word)
        run(a, "ring", "token", "create")
        allow_new_hosts(a, tmp_path)
        fleet.wait(90)
        old_records.extend(list_documents(stolen))

    if changes_after_lock:
        lock(a, people)
    change_everything("one")
    change_everything("two")
    if not changes_after_lock:
        lock(a, people)
    run(stolen, "svc", "load", "t/blog")
    fleet.wait(90)
    documents = list_documents(b)

    thief = StolenHost(stolen.settings, RING)
    people.log_in("thief")
    forgeries = thief.forge_documents(GROUP, a.internals.ring.identity.key.id, old_records)
    forgeries += [thief.forge_list(people.get_line("thief")), *old_records]
    # Make sure that the test really tries a large number of variants.
    assert len(forgeries) > 1000
    accepted = [record for record in forgeries if b.internals.records.merge(record)]
    # Any member may record the use of a join token, which includes repeating the same document.
    current_tokens = progress.list_claims(thief.records.get("ring/join"))
    assert {record.key for record in accepted} <= {"ring/join"}
    assert all(progress.list_claims(record) == current_tokens for record in accepted)
    # No other document has changed.
    assert {record.key for record in list_documents(b) ^ documents} <= {"ring/join"}


def test_host_cannot_join_a_group_or_claim_a_domain_without_permission(fleet, people):
    a, b = start_web(fleet)
    configure(a, 'web.domains = ["shop.example.org"]')
    fleet.publish("t/blog/1")
    lock(a, people)
    stolen = fleet.add_host(load=False)
    fleet.wait(5)
    run(stolen, "svc", "load", "t/blog")
    assert apply_config(a, 'web.domains = ["blog.example.org"]', "blog.default").returncode == 0
    fleet.wait(10)

    def list_domains():
        (member,) = b.internals.census.members("blog.default")
        return member.web and member.web.domains

    assert list_domains() == ("blog.example.org",)
    people.log_in("thief")
    run(stolen, "svc", "load", "t/web")
    # The thief disables the lock on the stolen host. The status field `lock` holds a warning.
    StolenHost(stolen.settings, RING).disable_lock()
    assert stolen.service_status("web")["lock"]
    stolen.kill_supervisor()
    fleet.wait(5)
    text = 'web.domains = ["blog.example.org", "shop.example.org"]'
    assert apply_config(stolen, text, "blog.default").returncode == 0
    fleet.wait(60)
    # The stolen host claims the shop's domain and runs web, but the other hosts ignore both.
    assert stolen.member("blog").web.domains == ("blog.example.org", "shop.example.org")
    assert list_domains() in (None, ("blog.example.org",))
    assert list_members(a) == ["h1", "h2"]
    (ignored,) = a.send_command("ring operators")["unpermitted"]
    assert ignored.startswith(f"{GROUP} on h3")


def test_an_operator_permits_a_host_that_has_loaded_a_service_itself(fleet, people):
    a, _ = start_web(fleet)
    lock(a, people)
    fleet.wait(1)
    late = fleet.add_host(load=False)
    fleet.wait(5)
    people.log_in("nobody")
    run(late, "svc", "load", "t/web")
    assert late.stead("ring", "permit", GROUP).returncode == DENIED
    people.log_in("ann")
    run(late, "ring", "permit", GROUP)
    late.restart()
    fleet.wait(30)
    assert list_members(a) == ["h1", "h2", "h3"]
    assert "lock" not in late.service_status("web")


@pytest.mark.parametrize("has_approved_rollout", [False, True])
def test_channel_releases_roll_out_and_roll_back_without_an_operator(
    fleet, people, has_approved_rollout
):
    a, *_ = start_web(fleet, "rolling", 3)
    fleet.wait(90)
    lock(a, people)
    if has_approved_rollout:
        run(a, "config", "apply", GROUP, "word=second")
    people.log_in("nobody")
    good = fleet.publish("t/web/2")
    fleet.until_serving(release=good)
    fleet.wait(30)
    bad = fleet.publish("t/web/3", CRASHES)
    fleet.until(
        "the bad change is deployed",
        lambda: any(process.config["release"] == bad for process in fleet.processes),
    )
    fleet.until(
        "the rollback finishes",
        lambda: a.send_command("deploy status", group=GROUP)["result"] == "rolled back",
    )
    fleet.until_serving(release=good)
    fleet.until_serving(release=fleet.publish("t/web/4"))


def test_a_member_cannot_make_the_others_install_a_release_outside_their_channel(fleet, people):
    a, b, stolen = start_web(fleet, "rolling", 3)
    fleet.wait(90)
    lock(a, people)
    untested = fleet.publish("t/web/2", channel="unstable")
    people.log_in("thief")
    install_package(stolen.root, untested, files=PACKAGE)
    run(stolen, "rollout", "start", GROUP, "--release", untested, "--wait", "0")
    fleet.wait(120)
    assert untested in progress.list_releases(a.internals.records.get(f"group/{GROUP}/change"))
    people.log_in("ann")
    run(a, "rollout", "pause", GROUP)  # This must not approve the release.
    run(a, "rollout", "resume", GROUP)
    fleet.wait(600)
    assert not any(host.internals.root.package(Ident.parse(untested)).exists() for host in (a, b))
    assert all(host.serves() for host in (a, b))
    # An operator can roll out the same release.
    a.stead("rollout", "abort", GROUP)
    run(a, "rollout", "start", GROUP, "--release", untested, "--despite-quarantine")
    fleet.until_serving(release=untested)


@pytest.mark.parametrize("strategy", ["none", "rolling"])
def test_a_failed_configuration_is_rolled_back_without_an_operator(fleet, people, strategy):
    a, _ = start_web(fleet, strategy)
    configure(a, 'word = "good"')
    fleet.until_serving(word="good")
    fleet.wait(120)
    lock(a, people)
    assert apply_config(a, 'word = "bad"\ncrash = true').returncode == 0
    fleet.until(
        "the bad change is deployed",
        lambda: any(process.config["crash"] for process in fleet.processes),
    )
    fleet.wait(120)
    fleet.until_serving(word="good")


@pytest.mark.parametrize("rules_after_lock", [False, True])
def test_auto_scaling_replaces_every_host_without_an_operator(tmp_path, people, rules_after_lock):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        first, second = start_web(fleet, "rolling")
        set_password(first, "hunter2", "--for", "h1,h2")
        fleet.until_serving(password="hunter2")
        if not rules_after_lock:
            allow_new_hosts(first, tmp_path)
        lock(first, people)
        if rules_after_lock:
            allow_new_hosts(first, tmp_path)
        pin = parse_operators(people.get_line("ann"), "operators")
        people.log_in("nobody")

        def launch():
            name = f"h{len(fleet.aws.instances) + 1}"
            files.apply_launch_setting(tmp_path / name / "sup/default/ring", pin)
            host = fleet.add_host(load=False)
            run(host, "svc", "load", "t/web", "--strategy", "rolling", "--no-wait")
            return host

        # Replace the hosts one after another.
        third = launch()
        fleet.until_serving(password="hunter2")
        fleet.remove_host(first)
        fleet.lose_host(second)
        fourth = launch()
        fleet.until_serving(password="hunter2")
        fleet.until("both are members", lambda: list_members(third) == ["h3", "h4"])
        fleet.until("h2 is removed", lambda: not third.internals.ring.members.dead)
        release = fleet.publish("t/web/2")
        fleet.until_serving(release=release)
        fleet.wait(120)
        # Lose all hosts at once, so that the new ones restore the snapshot from S3.
        fleet.lose_host(third)
        fleet.lose_host(fourth)
        fifth, _ = launch(), launch()
        fleet.until_serving(release=release, password="hunter2")
        fleet.until("both are members", lambda: list_members(fifth) == ["h5", "h6"])
        fleet.until_serving(release=fleet.publish("t/web/3"))


def test_ring_locked_at_first_launch_serves_and_accepts_only_signed_changes(tmp_path, people):
    pin = parse_operators(f"{people.get_line('ann')}\nany-host {GROUP}", "operators")
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        fleet.publish("t/web/1")
        people.log_in("nobody")
        for name in ("h1", "h2"):
            files.apply_launch_setting(tmp_path / name / "sup/default/ring", pin)
        a, b = fleet.launch_hosts(2)
        for host in (a, b):
            run(host, "svc", "load", "t/web", "--strategy", "rolling", "--no-wait")
        fleet.until_serving()
        fleet.until_serving(release=fleet.publish("t/web/2"))
        assert apply_config(a, 'word = "unsigned"').returncode == DENIED
        people.log_in("ann")
        assert apply_config(a, 'word = "signed"').returncode == 0
        fleet.until_serving(word="signed")
        fleet.wait(60)
        lock(b, people, "ann", "bob")
        fleet.wait(120)
        fleet.until_serving(word="signed")
        assert list_members(a) == ["h1", "h2"]


def test_a_pinned_host_does_not_start_with_defaults_in_a_ring_that_is_not_locked(fleet, people):
    a, _ = start_web(fleet)
    configure(a, 'word = "second"')
    fleet.until_serving(word="second")
    pin = parse_operators(people.get_line("ann"), "operators")
    files.apply_launch_setting(a.root.path.parent / "h3/sup/default/ring", pin)
    late = fleet.add_host(load=False)
    run(late, "svc", "load", "t/web", "--no-wait")
    fleet.wait(120)
    assert late.process() is None
    lock(a, people)
    fleet.until_serving(word="second")
    assert [process.config["word"] for process in fleet.processes if process.host == "h3"] == [
        "second"
    ]


def test_removed_operators_changes_persist_but_their_key_is_rejected(fleet, people):
    a, b, absent = start_web(fleet, count=3)
    lock(a, people, "ann", "bob")
    people.log_in("bob")
    assert apply_config(a, 'word = "by bob"').returncode == 0
    fleet.until_serving(word="by bob")
    fleet.isolate(absent)
    assert apply_config(absent, 'word = "sneaked in"').returncode == 0
    fleet.wait(60)
    people.log_in("ann")
    assert a.stead("ring", "lock", people.write_file("ann")).returncode != 0  # h3 is unconfirmed.
    people.log_in("bob")
    assert apply_config(b, 'word = "too late"').returncode == DENIED
    fleet.heal()
    late = fleet.add_host(load=False)
    fleet.wait(240)
    assert list_documents(a) == list_documents(absent) == list_documents(late)
    absent.restart()
    assert absent.internals.group_configs.current(GROUP).text == 'word = "by bob"'
    assert a.serves(word="by bob")
    assert "sneaked in" not in [
        process.config["word"] for process in fleet.processes if process.host != "h3"
    ]


def test_roles_and_groups_limit_an_operator(fleet, people):
    a, _ = start_web(fleet)
    lock(a, people, "ann", "ci", ci="role=operate groups=web.*")
    people.log_in("ci")
    assert apply_config(a, 'word = "by ci"').returncode == 0
    assert apply_config(a, 'word = "by ci"', "db.default").returncode == DENIED
    secret = ("config", "apply", "--secret", GROUP, "password", "--for", "h1")
    assert a.stead(*secret, stdin="x").returncode == DENIED
    assert a.stead("ring", "expel", "h2").returncode == DENIED
    assert a.stead("ring", "lock", people.write_file("ci")).returncode != 0
    assert a.stead("ring", "unlock").returncode == DENIED
    assert a.stead("--on", "h1", "svc", "restart", "web").returncode == 0
    assert a.stead("--on", "h1", "sup", "term").returncode == DENIED


def test_root_recovers_from_lost_keys_and_an_administrator_can_unlock(fleet, people):
    a, b = start_web(fleet)
    lock(a, people)
    assert apply_config(a, 'word = "by ann"').returncode == 0
    fleet.until_serving(word="by ann")
    people.log_in("bob")
    # Ann's key is lost. Bob cannot publish a list until root has pinned it on every host.
    assert a.stead("ring", "lock", people.write_file("bob")).returncode != 0
    for host in (a, b):
        run(host, "ring", "lock", "--pin", people.write_file("bob"))
    fleet.wait(120)
    assert list_members(a) == ["h1", "h2"]
    lock(a, people, "bob")
    late = fleet.add_host(load=False)
    fleet.wait(120)
    assert late.internals.group_configs.current(GROUP).text == 'word = "by ann"'
    assert a.serves(word="by ann")
    assert list_members(late) == ["h1", "h2"]
    # After an unlock, anyone can make changes, and the ring can be locked again.
    run(b, "ring", "unlock")
    people.log_in("nobody")
    assert apply_config(a, 'word = "by anyone"').returncode == 0
    fleet.until("the change takes effect", lambda: b.serves(word="by anyone"))
    people.log_in("ann")
    lock(a, people)
    assert late.send_command("ring operators")["locked"]


def test_concurrent_changes_conflict_and_revocations_persist(fleet, people):
    a, b = start_web(fleet)
    lock(a, people)
    token = json.loads(run(a, "sup", "token", "create", "--name", "eve", "--json"))
    fleet.wait(5)
    fleet.partition([a], [b])
    assert a.stead("sup", "token", "revoke", token["id"]).returncode == UnavailableError.exit_code
    for name in ("one", "two"):
        run(b, "sup", "token", "create", "--name", name)
    apply_config(a, 'word = "from a"')
    apply_config(b, 'word = "from b"')
    fleet.wait(60)
    fleet.heal()
    fleet.wait(120)
    assert not any(host.internals.remote.is_operator(token["token"]) for host in (a, b))
    (conflict,) = (row for row in list_conflicts(a) if row["document"].endswith("config"))
    assert list_conflicts(a) == list_conflicts(b)
    displaced = "from b" if a.serves(word="from a") else "from a"
    run(a, "ring", "resolve", conflict["id"], "--keep", "displaced")
    fleet.until_serving(word=displaced)
    fleet.wait(60)
    assert conflict not in list_conflicts(b)
    assert list_documents(a) == list_documents(b)


def test_an_expulsion_and_a_restore_work_in_a_locked_ring(fleet, people):
    a, b, stolen = start_web(fleet, "rolling", 3)
    lock(a, people)
    set_password(a, "old", "--for", "h1,h2,h3")
    fleet.until_serving(password="old")
    fleet.wait(60)
    restore_time = clock.format_timestamp(clock.wall())
    fleet.wait(60)
    run(a, "config", "apply", GROUP, "word=second")
    run(b, "rollout", "restore", "--at", restore_time, "--yes", "--wait", "0")
    fleet.until_serving(word="first")
    fleet.wait(120)
    run(a, "ring", "expel", "h3", "--no-rotate")
    fleet.wait(30)
    assert list_readers(b) == ["h1", "h2"]
    assert (
        sealed.read(b.internals.records, b.internals.ring.identity.key, f"{GROUP}/password")
        == "old"
    )
    assert stolen.internals.ring.keyring.primary != b.internals.ring.keyring.primary


def test_a_reader_cannot_change_a_secrets_value(fleet, people):
    a, stolen = start_web(fleet)
    lock(a, people)
    set_password(a, "right", "--for", "h1,h2")
    fleet.until_serving(password="right")
    people.log_in("thief")
    result = stolen.stead("config", "apply", "--secret", GROUP, "password", stdin="wrong")
    assert result.returncode == DENIED
    thief = StolenHost(stolen.settings, RING)
    forgeries = thief.forge_documents(GROUP, a.internals.ring.identity.key.id)
    secrets = [record for record in forgeries if record.key.endswith("/password")]
    # Make sure that there are nonempty forgeries. `merge` returns whether a record is accepted.
    assert any(decode_fields(record.body) for record in secrets)
    assert not any(map(a.internals.records.merge, secrets))


def test_stopped_service_keeps_its_permit_across_operator_changes(fleet, people):
    a, b = start_web(fleet)
    run(b, "svc", "stop", "web")
    lock(a, people)
    lock(a, people, "ann", "bob")
    people.log_in("nobody")
    run(b, "svc", "start", "web")
    fleet.wait(10)
    assert list_members(a) == ["h1", "h2"]


def test_unlocking_accepts_no_earlier_forgery_and_leaves_pinned_hosts_locked(fleet, people):
    a, stolen = start_web(fleet)
    lock(a, people)
    thief = StolenHost(stolen.settings, RING)
    # The second forgery is a list that is nested 64 levels deep.
    nested = {"data": reduce(lambda inner, _: [inner], range(63), [])}
    forgeries = [
        thief.sign(f"group/{GROUP}/config", 9, encode({"text": 'word = "evil"'})),
        thief.sign(f"group/{GROUP}/file/deep", 1, encode(nested)),
    ]
    assert not any(map(a.internals.records.merge, forgeries))
    assert progress.list_claims(forgeries[1]) == [progress.NEVER_ALLOWED]
    run(a, "ring", "unlock")
    pin = parse_operators(people.get_line("ann"), "operators")
    files.apply_launch_setting(a.root.path.parent / "h3/sup/default/ring", pin)
    late = fleet.add_host(load=False)
    fleet.wait(120)
    assert a.internals.group_configs.current(GROUP) is None
    assert late.send_command("ring operators")["locked"]


def test_forged_rollback_variants_do_not_evict_configuration_history(fleet, people):
    a, stolen = start_web(fleet)
    lock(a, people)
    key = f"group/{GROUP}/config"
    for word in ("one", "two", "three"):
        run(a, "config", "apply", GROUP, f"word={word}")
    history = a.internals.records.history(key)
    thief = StolenHost(stolen.settings, RING)
    _, second, first = history
    # A member may roll back an approved change by itself. Forge 50 valid variants of that.
    proof = Proof(parse_canonical(second.proof, Proof).approval)
    for number in range(50):
        record = thief.sign(key, 3, encode({**decode_fields(first.body), "why": str(number)}))
        record = record.with_proof(proof.sealed(get_subject(record), thief.key))
        assert a.internals.ring.lock.accepts(record)
        a.internals.records.merge(record)
    assert a.internals.records.history(key) == history


def test_a_snapshot_restores_a_group_without_rollouts_and_with_certificates(tmp_path, people):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        first, second = start_web(fleet, "rolling")
        set_password(first, "hunter2", "--for", "h1,h2")
        fleet.until_serving(password="hunter2")
        fleet.wait(60)
        fleet.publish("t/blog/1")
        run(first, "svc", "load", "t/blog", "--strategy", "rolling")
        run(first, "certificate", "authority", GROUP, "internal", "--for", "h1,h2")
        allow_new_hosts(first, tmp_path)
        lock(first, people)
        fleet.wait(60)
        for host in (first, second):
            fleet.lose_host(host)
        people.log_in("nobody")
        new = fleet.add_host(load=False)
        run(new, "svc", "load", "t/web", "--strategy", "rolling", "--no-wait")
        fleet.until_serving(password="hunter2")
        own_key = new.internals.ring.identity.key
        assert sealed.read(new.internals.records, own_key, f"{GROUP}/certificate-account")
