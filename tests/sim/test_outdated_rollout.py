"""Test a host whose stored rollout history is older than the state that it last ran.

Stead 0.1 could leave such a disk behind. The host must keep its release and configuration instead
of downgrading, and must report an incident until the history is repaired or replaced.

A channel is the depot's feed of new releases. A pinned service is loaded with one exact release,
and does not follow a channel.
"""

import json
from dataclasses import replace

import pytest

from supervisor.cluster.rollout.core import document
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.disk_queue import Backlog
from tests.support.sim.fleet.fleet import simulated_fleet

pytestmark = [pytest.mark.simulation, pytest.mark.slow]

GROUP = "web.default"


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path, snapshot=True) as fleet:
        yield fleet


def finish_rollout(fleet, **config):
    fleet.until_serving(**config)
    host = fleet.hosts[0]
    fleet.until(
        "the rollout ends", lambda: not host.send_command("deploy status", group=GROUP)["open"]
    )


def join_with_outdated_disk(fleet, monkeypatch, words=("one", "two")):
    """Add a host that stores two revisions of each record, as Stead 0.1 did, and power it off.

    Return the first host, the new host and the state that both have served.
    """
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
    old = fleet.add_host()
    fleet.until_serving()
    for version, word in enumerate(words, start=1):
        old.apply(GROUP, version, f'word = "{word}"', wait_s=0)
        finish_rollout(fleet, word=word)
    state = {"release": fleet.publish("t/web/2"), "word": words[-1]}
    finish_rollout(fleet, **state)
    put = Backlog.put

    def put_oldest(queue, record):
        if not record.key.startswith("group/") or record.version.major <= 2:
            put(queue, record)

    with monkeypatch.context() as patch:
        patch.setattr(Backlog, "put", put_oldest)
        new = fleet.add_host()
        fleet.until_serving(**state)
        fleet.wait(15)
        fleet.isolate(new)
        new.power_off()
    fleet.aws.outages.add("s3")
    return old, new, state


def boot_last_host(fleet, monkeypatch, words=("one", "two")):
    """Boot a host with an outdated disk after the other host and the snapshot are lost."""
    old, new, state = join_with_outdated_disk(fleet, monkeypatch, words)
    fleet.lose_host(old)
    fleet.aws.outages.clear()
    fleet.aws.snapshot = b"corrupt"
    new.power_on()
    fleet.wait(150)
    assert has_history_incident(new)
    return new, state


def run(host, *words, stdin="", code=0):
    """Run a command, check its exit code (5 means not found), and return its output."""
    result = host.stead(*words, stdin=stdin)
    assert result.returncode == code, result.stderr
    return result.stdout + result.stderr


def has_history_incident(host):
    incidents = host.send_command("incident list")["incidents"]
    return any("stored rollout" in row.get("topics", row.get("topic", "")) for row in incidents)


def list_started_states(fleet, host):
    configs = [process.config for process in fleet.processes if process.host == host.name]
    return {(config["release"], config["word"]) for config in configs}


@pytest.mark.parametrize("source", ["peer", pytest.param("snapshot", marks=pytest.mark.long)])
def test_the_host_keeps_its_state_until_its_disk_is_repaired(fleet, monkeypatch, source):
    """The depot stays reachable, so the channel must not start a rollout from the old state."""
    old, new, state = join_with_outdated_disk(fleet, monkeypatch)
    if source == "snapshot":
        fleet.lose_host(old)
    new.power_on()
    fleet.wait(150)
    assert new.serves(**state)
    assert has_history_incident(new)

    if source == "peer":
        fleet.heal()
    else:
        fleet.aws.outages.clear()
    fleet.until("the incident is resolved", lambda: not has_history_incident(new))
    assert new.send_command("deploy status", group=GROUP)["desired_release"] == state["release"]
    assert list_started_states(fleet, new) == {tuple(state.values())}


@pytest.mark.long
@pytest.mark.parametrize("words", [("one", "two"), ("one", "two", "three")])
def test_new_rollout_replaces_a_permanently_lost_history(fleet, monkeypatch, words):
    """With three configurations, the host also lacks the one that it needs to start."""
    new, state = boot_last_host(fleet, monkeypatch, words)
    assert list_started_states(fleet, new) == {tuple(state.values())}

    if len(words) == 2:
        new.send_command("deploy start", group=GROUP, release=state["release"], wait_s=0)
    else:
        state["word"] = "four"
        assert "complete configuration" in run(new, "config", "apply", GROUP, "extra=1", code=5)
        run(new, "config", "apply", GROUP, "-", stdin='word = "four"')
    finish_rollout(fleet, **state)
    new.restart()
    fleet.wait(150)
    assert new.serves(**state)
    assert not has_history_incident(new)


@pytest.mark.long
def test_commands_use_the_retained_configuration_or_report_the_outdated_history(fleet, monkeypatch):
    new, state = boot_last_host(fleet, monkeypatch)
    assert '"two"' in run(new, "export", "--with-secrets")
    for command in ("rollback", "retry", "history"):
        assert "stored rollout" in run(new, "rollout", command, GROUP, code=5)
    run(new, "config", "apply", GROUP, "extra=1")
    finish_rollout(fleet, **state)
    fleet.until("the incident is resolved", lambda: not has_history_incident(new))


@pytest.mark.long
def test_host_can_start_a_rollout_that_does_not_include_it(fleet, monkeypatch):
    new, _ = boot_last_host(fleet, monkeypatch)
    # Build the rollout with an empty member list (roster) and an outdated starting state.
    proposer = new.internals.proposer
    build = proposer.build_proposal
    monkeypatch.setattr(
        proposer,
        "build_proposal",
        lambda *args, **options: replace(
            build(*args, **options), roster=(), base=replace(args[1], config=1)
        ),
    )
    new.send_command("deploy start", group=GROUP, release=fleet.publish("t/web/3"), wait_s=0)
    assert new.internals.rollouts.get_rollout(ServiceGroup.parse(GROUP)) is not None


@pytest.mark.long
def test_the_channel_starts_no_rollout_while_the_quarantine_is_unknown(fleet, monkeypatch):
    """Without its history, the host cannot know which releases were quarantined as bad."""
    new, state = boot_last_host(fleet, monkeypatch)
    fleet.publish("t/web/3")
    fleet.wait(150)
    assert list_started_states(fleet, new) == {tuple(state.values())}
    # `held_back` explains why a new release is not rolled out.
    assert "stored rollout" in new.service_status("web")["held_back"]


@pytest.mark.long
def test_incident_is_open_only_while_the_service_follows_rollouts(fleet, monkeypatch):
    new, state = boot_last_host(fleet, monkeypatch)
    new.apply("web.b", 2, 'word = "other"', wait_s=0)
    # Stopping the service, pinning it and moving it to another group each end the incident.
    for disable_command, enable_command in [
        (("stop", "web"), ("start", "web")),
        (("load", state["release"], "--force"), ("load", "t/web", "--force")),
        (("load", "t/web", "--force", "--group", "b"), ("load", "t/web", "--force")),
    ]:
        run(new, "svc", *disable_command)
        fleet.until(f"{disable_command} ends the incident", lambda: not has_history_incident(new))
        if disable_command[0] != "stop":
            assert new.internals.rollouts.get_rollout(ServiceGroup.parse(GROUP)) is not None
            enable_command += ("--strategy", "rolling", "--group", "default")
        run(new, "svc", *enable_command)
        fleet.wait(60)
        assert has_history_incident(new), disable_command
        assert new.serves(**state)

    run(new, "svc", "unload", "web")  # This discards the state that the host has kept.
    run(new, "svc", "load", "t/web", "--strategy", "rolling")
    fleet.until("the incident is resolved", lambda: not has_history_incident(new))
    finish_rollout(fleet, release=state["release"])  # The channel is followed again.
    assert new.send_command("deploy status", group=GROUP)["desired_release"] == state["release"]


@pytest.mark.long
def test_history_is_trusted_again_if_a_late_revision_contains_the_running_state(fleet, monkeypatch):
    new, _ = boot_last_host(fleet, monkeypatch)
    records, group = new.internals.records, ServiceGroup.parse(GROUP)
    [newest, oldest] = new.internals.rollouts.revisions(group)
    # Build the state that the host has kept. `pin` is its configuration version.
    choice = new.internals.services["web"].records.current
    kept = replace(
        newest.desired,
        release=choice.choice.release,
        config=choice.pin,
        config_hash=choice.pin_hash,
    )
    # Add a revision that starts from this state, as if it had arrived late.
    history = records.history(document.key_of(group))
    body = replace(oldest, base=kept).body()
    late = history[-1]._replace(body=body, signature=b"late")
    read_history = type(records).history
    monkeypatch.setattr(
        type(records),
        "history",
        lambda self, key: [*history, late] if key == late.key else read_history(self, key),
    )
    assert new.internals.rollouts.get_rollout(group) == newest


def roll_out_and_unload(fleet):
    """Return a host whose group has rolled out a configuration, and its former spec."""
    fleet.publish("t/web/1")
    fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "1s"})
    host = fleet.add_host()
    fleet.until_serving()
    run(host, "config", "apply", GROUP, "word=rotated")
    finish_rollout(fleet, word="rotated")
    [spec_file] = host.root.path.rglob("specs/web.spec")
    spec_text = spec_file.read_text()
    host.send_command("unload", name="web")
    return host, spec_file, spec_text


@pytest.mark.long
@pytest.mark.parametrize(
    ("package", "strategy", "is_configured"),
    [("t/web/2", "rolling", True), ("t/web/2", "none", True), ("t/other/1", "rolling", False)],
)
def test_a_pinned_service_starts_with_the_configuration_rolled_out_for_its_package(
    fleet, package, strategy, is_configured
):
    host, *_ = roll_out_and_unload(fleet)
    release = fleet.publish(package)
    run(host, "svc", "load", release, "--name", "web", "--strategy", strategy, "--wait", "60")
    assert host.serves(release=release)
    assert host.serves(word="rotated") == is_configured


def test_a_pinned_release_that_is_missing_is_retried_without_switching_again(fleet):
    host, spec_file, spec_text = roll_out_and_unload(fleet)
    # Pin the service to a release that does not exist.
    spec_file.write_text(spec_text.replace("t/web", "t/web/9/20200101000000"))
    fleet.wait(20)
    entries = map(json.loads, host.log().splitlines())
    changes = [entry["because"] for entry in entries if entry["kind"] == "change"]
    # The switch is logged only once, however often the installation is retried.
    assert sum("last good state" in text for text in changes) == 1


def test_a_formerly_pinned_host_follows_a_rollout_that_a_peer_serves(fleet):
    release = fleet.publish("t/web/1")
    fleet.load("t/web", strategy="rolling", policy={"min_healthy_time": "2s"})
    first = fleet.add_host()
    fleet.until_serving()
    first.apply(GROUP, 1, 'word = "one"', wait_s=0)
    finish_rollout(fleet, word="one")
    second = fleet.add_host()
    fleet.until_serving(word="one")
    # Pin the second host to a release that no rollout contains.
    newer = fleet.publish("t/web/2", channel="unstable")
    run(second, "svc", "load", newer, "--force", "--strategy", "rolling")
    fleet.until("the pinned release serves", lambda: second.serves(release=newer))
    # Remove the pin while the host is off.
    run(second, "svc", "stop", "web")
    second.power_off()
    [spec_file] = second.root.path.rglob("specs/web.spec")
    spec_file.write_text(spec_file.read_text().replace(newer, "t/web"))
    second.power_on()
    fleet.wait(60)
    assert "ignores the rollout" in second.log()
    run(second, "svc", "start", "web")
    fleet.until_serving(release=release, word="one")
    assert not has_history_incident(second)
