"""A project has removed a host only once the other hosts have a ring key that it does not know."""

from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from stead.hosts import install
from stead.hosts.protocol import ABILITIES
from stead.project.agent_protocol.operations import (
    GetInventory,
    PurgeProject,
    ReadRecord,
    ReplaceDatabasePassword,
)
from stead.project.hosts import Host, Hosts
from steadlib.errors import (
    ConflictError,
    DeniedError,
    NotFoundError,
    StorageError,
    UnavailableError,
)
from steadlib.messages import to_plain
from supervisor.features.expulsion.messages import ExpelMember, MemberExpelled
from supervisor.fleet.core.project_record import Member, Record
from tests.support.errors import raises_error
from tests.support.projects.fake_agent import FakeAgent, build_default
from tests.support.projects.fake_deployments import FIRST, PROJECT, deploy, ring

__all__ = ["ring"]  # Fixtures.
pytestmark = pytest.mark.slow


@pytest.fixture
def project(ring, tmp_path, monkeypatch):
    """Deploy to three hosts, and take web3 out of the file. web2 confirms no ring key."""
    agents = [FakeAgent(host, ABILITIES) for host in ring.hosts]
    project = SimpleNamespace(agents=agents, expelled=[], waiting_for=["web2"], refusal=None)
    send = Host.send

    def answer(host, request, **options):
        if not isinstance(request, ExpelMember):
            return send(host, request, **options)
        if project.refusal:
            raise project.refusal
        project.expelled.append(request.member)
        return build_default(MemberExpelled, waiting_for=project.waiting_for)

    def log_in(hosts, logins):
        for login in set(logins).difference(agent.login for agent in agents):
            hosts.unreachable[login] = UnavailableError(str(login), "is unreachable")
        return [agent for agent in agents if agent.login in logins]

    monkeypatch.setattr(Host, "send", answer)
    monkeypatch.setattr(Hosts, "log_in", log_in)
    monkeypatch.setattr(install, "survey_hosts", lambda _: {})
    deploy(agents, FIRST)
    (tmp_path / "stead.toml").write_text(PROJECT.replace(', "web3"', ""))
    return project


def remove(project, *, assume_yes=True, **options):
    deploy(
        project.agents[:2],
        FIRST,
        command_name="host remove",
        should_build=False,
        checks_protection=False,
        assume_yes=assume_yes,
        unlisted_hosts=["web3"],
        **options,
    )


@pytest.mark.parametrize("is_refused", [False, True])
@pytest.mark.parametrize("option", ["", "hosts_to_purge", "hosts_to_forget"])
def test_a_removal_fails_until_a_repetition_has_replaced_the_ring_key(
    project, ring, option, is_refused
):
    options, member_id = {option: ["web3"]} if option else {}, ring.hosts[2].member_id
    if option == "hosts_to_forget":
        del project.agents[2], ring.hosts[2]
    if is_refused:
        project.refusal = ConflictError("web2", "is too old")
    for _ in range(2):
        with raises_error("change_unconfirmed"):
            remove(project, **options)

    project.refusal, project.waiting_for, project.expelled = None, [], []
    remove(project, **options)
    deploy(project.agents[:2], FIRST)
    assert project.expelled == [member_id]


def test_a_deployer_who_may_not_replace_the_ring_key_completes_the_deployment(project):
    with raises_error("change_unconfirmed"):
        remove(project)
    project.refusal = DeniedError("ring/keys", "needs an administrator")

    with raises_error("change_unconfirmed"):  # This is raised only at the end.
        deploy(project.agents[:2], FIRST)


def test_a_repetition_does_not_pretend_to_purge_a_host_that_has_left(project):
    with raises_error("change_unconfirmed"):
        remove(project)
    project.waiting_for = []
    with pytest.raises(NotFoundError):
        remove(project, hosts_to_purge=["web3"])


def test_a_host_that_is_added_again_is_not_expelled(project, tmp_path):
    with raises_error("change_unconfirmed"):
        remove(project)
    project.expelled = []
    (tmp_path / "stead.toml").write_text(PROJECT)
    project.agents[2].record = {}
    deploy(project.agents, FIRST, hosts_to_add=["web3"], assume_yes=True)
    assert project.expelled == []


def test_a_host_that_another_project_has_added_is_not_expelled(project, ring, monkeypatch):
    with raises_error("change_unconfirmed"):
        remove(project)
    project.expelled, perform = [], FakeAgent.perform
    blog = Record(hosts={"web3": Member(login="web3", member_id=ring.hosts[2].member_id)})

    def perform_with_blog(agent, operation, sink):
        if operation == ReadRecord("blog"):
            return to_plain(blog)
        reply = perform(agent, operation, sink)
        return replace(reply, projects=["blog"]) if isinstance(operation, GetInventory) else reply

    monkeypatch.setattr(FakeAgent, "perform", perform_with_blog)
    remove(project)
    assert project.expelled == []


def intercept(monkeypatch, kind, respond):
    """Let `respond` answer the agents' operations of one kind."""
    perform = FakeAgent.perform

    def perform_or_respond(agent, operation, sink):
        return (
            respond(operation) if isinstance(operation, kind) else perform(agent, operation, sink)
        )

    monkeypatch.setattr(FakeAgent, "perform", perform_or_respond)


def test_a_lost_host_is_expelled_and_its_secrets_are_replaced_or_confirmed(
    project, ring, monkeypatch, capsys
):
    member_id, project.waiting_for, replacements = ring.hosts[2].member_id, [], []
    del project.agents[2], ring.hosts[2]
    intercept(monkeypatch, ReplaceDatabasePassword, replacements.append)
    for key in ("redis.password", "env.SECRET_KEY"):
        ring.configs["shop.default"][key] = {"secret": f"ring:shop.default/{key}"}

    with pytest.raises(ConflictError):
        remove(project, assume_yes=False)
    assert "SECRET_KEY" in capsys.readouterr().err
    assert (project.expelled, replacements) == ([], [])

    remove(project)
    deploy(project.agents, FIRST)
    assert project.expelled == [member_id]
    readers = [host.member_id for host in ring.hosts]
    assert [(item.kind, list(item.readers)) for item in replacements] == [("redis", readers)]
    assert Record.from_wire(project.agents[0].record).abandoned == ("web3",)


def test_a_purge_fails_until_a_repetition_has_deleted_everything(project, ring, monkeypatch):
    project.waiting_for, mounts = [], ["/hab/svc/shop"]
    intercept(monkeypatch, PurgeProject, lambda _: mounts)
    with pytest.raises(StorageError, match="/hab/svc/shop"):
        remove(project, hosts_to_purge=["web3"])

    mounts.clear()
    remove(project, hosts_to_purge=["web3"])
    assert project.expelled == [ring.hosts[2].member_id]
