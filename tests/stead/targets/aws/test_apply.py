"""The stacks of `stead apply` in an emulated account, under the policies of the manual.

The instances are only records, so the step that applies the file to their ring is left out.
tests/e2e/projects/test_fleet_aws.py has that step.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from stead.targets.aws import instance_lifecycle
from stead.targets.aws.account import Account
from stead.targets.aws.apply import StackApply
from stead.targets.aws.backup_key import provide_backup_key
from stead.targets.aws.instance_lifecycle import await_healthy_target
from stead.targets.aws.instance_logins import Instances
from stead.targets.aws.teardown import tear_down
from steadlib.clouds.aws import client
from steadlib.errors import (
    EXIT_DIFFERS,
    ConflictError,
    DeniedError,
    ServiceError,
    UnavailableError,
)
from supervisor.fleet.core.declaration import Declaration, DeclaredService
from supervisor.model.lifecycle.job_outcome import JobOutcome
from tests.stead.targets.aws.commands import apply, ring_step, write_release
from tests.stead.targets.aws.files import BALANCER, FILE, WORKER, parse
from tests.support.aws.account.fixtures import account, aws, aws_proxy
from tests.support.aws.account.policies import read_policy
from tests.support.fleet_keys.aws_rows import ARNS
from tests.support.waiting import until

__all__ = ["account", "aws", "aws_proxy", "ring_step"]
pytestmark = pytest.mark.slow

HOSTS, DATA = "stead-hosts-shop", "stead-data-shop"
LARGER = ("hosts = 2", "hosts = 3")
NO_VOLUME = (", volume_gib = 20", "")
APPLY_TO_RING = StackApply._apply_to_ring  # `ring_step` replaces it.


def list_changing_calls(account, start=0):
    reading = ("Describe", "Get", "List", "Head")
    return [
        row.name
        for row in account.calls[start:]
        if not row.name.partition(":")[2].startswith(reading)
    ]


def count_hosts(account, role):
    return len(account.list_instances(f"{role}HostScaling"))


def test_nothing_is_created_without_confirmation(account):
    assert apply(dry_run=True) == EXIT_DIFFERS
    with pytest.raises(ConflictError):
        apply(yes=False)
    assert not list_changing_calls(account)


def test_credentials_of_another_account_are_refused_first(account):
    with pytest.raises(ConflictError):
        apply("123456789012", "999999999999")
    assert [row.name for row in account.calls] == ["sts:GetCallerIdentity"]


def test_neither_a_release_nor_a_newer_stead_changes_a_stack(account, tmp_path):
    apply()
    start = len(account.calls)
    write_release(tmp_path, "20260202000000")
    apply('"acme/api"', '"acme/api/2"', yes=False)
    assert not list_changing_calls(account, start)


def test_more_hosts_need_no_confirmation_but_fewer_do(account):
    apply()
    before = set(account.list_instances())
    apply(*LARGER, yes=False)
    until("the host has started", lambda: count_hosts(account, "Web") == 3)
    assert before < set(account.list_instances())
    with pytest.raises(ConflictError):
        apply(yes=False)
    assert count_hosts(account, "Web") == 3


def test_a_role_leaves_only_after_its_services_and_its_volume_stays(account, ring_step):
    with_volume = FILE + WORKER.replace("hosts = 1", "hosts = 1, volume_gib = 10")
    apply(text=with_volume)
    volumes = set(account.cloud.volumes)
    with pytest.raises(ConflictError):
        apply(yes=False)
    ring_step.side_effect = ServiceError("api", "is rolled back")
    with pytest.raises(ServiceError):
        apply()
    assert count_hosts(account, "Worker") == 1
    ring_step.side_effect = None
    apply()
    assert count_hosts(account, "Worker") == 0
    apply(text=with_volume, yes=False)
    assert set(account.cloud.volumes) == volumes


def read_forwarded_ports(account):
    """Return the port of the target group to which each listener forwards, by its own port."""
    groups = account.cloud.list_resources("ElasticLoadBalancingV2::TargetGroup")
    ports = {group.id: int(group.properties["Port"]) for group in groups}
    return {
        int(listener.properties["Port"]): ports[action["TargetGroupArn"]]
        for listener in account.cloud.list_resources("ElasticLoadBalancingV2::Listener")
        for action in listener.properties["DefaultActions"]
        if "TargetGroupArn" in action
    }


def list_record_names(account):
    names = {row.properties["Name"] for row in account.cloud.list_resources("Route53::RecordSet")}
    return names - {"depot.shop.stead.internal"}


ON_8080, ON_9000 = (BALANCER, BALANCER), ("shop-8080", "shop-9000")
FIRST_DOMAIN, SECOND_DOMAIN = ((BALANCER, f'domains = ["{name}.example.org"]') for name in "ab")


@pytest.mark.parametrize("is_reverted", [False, True])
@pytest.mark.parametrize(
    ("old", "new", "new_ports"),
    [
        (ON_8080, ON_9000, {80: 9000}),
        (ON_8080, FIRST_DOMAIN, {443: 80}),
        (FIRST_DOMAIN, ON_8080, {80: 8080}),
        (FIRST_DOMAIN, SECOND_DOMAIN, {443: 80}),
    ],
)
def test_the_old_address_works_until_the_services_have_changed(
    account, ring_step, old, new, new_ports, is_reverted
):
    account.create_zone("example.org")
    apply(*old)
    old_ports, old_names = read_forwarded_ports(account), list_record_names(account)
    ring_step.side_effect = ServiceError("api", "is rolled back")
    with pytest.raises(ServiceError):
        apply(*new)
    assert read_forwarded_ports(account).items() >= old_ports.items()
    assert list_record_names(account) >= old_names

    ring_step.side_effect = None
    apply(*(old if is_reverted else new))
    assert read_forwarded_ports(account) == (old_ports if is_reverted else new_ports)
    assert len(account.cloud.list_resources("ElasticLoadBalancingV2::TargetGroup")) == 1


def test_the_balancer_follows_a_service_that_has_moved_although_the_apply_fails(
    account, ring_step, monkeypatch
):
    def has_targets(_, arn):
        return "shop-9000" in arn

    apply()
    monkeypatch.setattr(instance_lifecycle, "has_targets", has_targets)
    ring_step.side_effect = ServiceError("worker", "is not serving")
    with pytest.raises(ServiceError):
        apply(*ON_9000)
    assert read_forwarded_ports(account) == {80: 9000}

    ring_step.side_effect = None
    apply()
    assert read_forwarded_ports(account) == {80: 8080}


def test_another_type_replaces_only_the_instances_of_its_role(account):
    apply()
    before = set(account.list_instances())
    apply("hosts = 2", 'hosts = 2, instance_type = "m6i.large"')
    kept = before & set(account.list_instances())
    assert {row.tags["Name"] for row in kept} == {"shop-db", "shop-depot"}


def test_a_larger_volume_needs_no_confirmation_and_is_planned_once(account):
    apply()
    before, edit = account.list_instances(), ("volume_gib = 20", "volume_gib = 40")
    apply(*edit, yes=False)
    start = len(account.calls)
    apply(*edit, yes=False)
    assert not list_changing_calls(account, start)
    assert account.list_instances() == before
    assert sorted(volume.size_gib for volume in account.cloud.volumes.values()) == [40, 50]


@pytest.mark.parametrize(("old", "new"), [(NO_VOLUME, ()), ((), NO_VOLUME)], ids=["add", "remove"])
def test_the_only_copy_of_data_is_not_replaced(account, old, new):
    apply(*old)
    start = len(account.calls)
    with pytest.raises(ConflictError):
        apply(*new)
    assert not list_changing_calls(account, start)


def test_no_disk_is_deleted_while_the_ring_cannot_say_what_it_holds(account, ring_step):
    apply()
    ring_step.state, start = None, len(account.calls)
    with pytest.raises(ConflictError):
        apply("hosts = 2", "hosts = 2, disk_gib = 30")
    assert not list_changing_calls(account, start)


def test_a_service_moves_between_connected_roles_before_its_old_host_leaves(account, ring_step):
    def list_rules():
        rules = account.cloud.list_resources("EC2::SecurityGroupIngress")
        return {row.properties["Description"] for row in rules}, len(rules)

    apply(text=FILE + WORKER)
    declared = Declaration(services={"jobs": DeclaredService('ident = "acme/jobs"', ("worker",))})
    state, before, during = ring_step.state, list_rules(), []
    ring_step.state = replace(state, fleet=replace(state.fleet, declaration=declared))
    ring_step.side_effect = lambda: during.append((list_rules()[1], count_hosts(account, "Worker")))
    moved = WORKER.replace('["worker"]', '["web"]')
    apply(text=FILE + moved, yes=False)
    apply(text=FILE + moved.replace("hosts = 1", "hosts = 0"))
    assert during == [(before[1] + 4, 1)] * 2
    assert list_rules() == before
    until("the host has left", lambda: count_hosts(account, "Worker") == 0)


def grow_database(account, *edits):
    apply(*edits, "hosts = 1", "hosts = 3")
    group = account.get_group("DbHostScaling")
    until("all hosts serve", lambda: [row.state for row in group.members] == ["InService"] * 3)


def test_a_role_with_volumes_keeps_the_hosts_whose_volumes_it_goes_on_using(account):
    apply(BALANCER, "")
    first = account.list_instances("DbHostScaling")
    grow_database(account, BALANCER, "")
    apply(BALANCER, "")
    until("only the first host remains", lambda: account.list_instances("DbHostScaling") == first)


def test_a_plan_is_refused_if_the_stack_has_changed_since(account, monkeypatch):
    apply()
    monkeypatch.setattr(
        "stead.targets.aws.apply.confirm", lambda *_, **__: apply("hosts = 2", "hosts = 4")
    )
    with pytest.raises(ConflictError):
        apply(*LARGER, yes=False)
    until("all hosts run", lambda: count_hosts(account, "Web") == 4)


def test_the_instances_are_deleted_only_after_a_running_job_has_finished(account, monkeypatch):
    apply()
    job, counts = Mock(outcome=JobOutcome.BEGUN), []

    def refresh_services():
        counts.append(count_hosts(account, "Web"))
        if len(counts) > 3:
            job.outcome = JobOutcome.OK

    host = Mock(refresh_services=refresh_services, call=lambda _: [])
    host.services = {"api": Mock(processes=(), runs=[job])}
    connections = Mock(usable=["i-1"], open_agent=lambda _: host)
    monkeypatch.setattr(instance_lifecycle, "connect", lambda *_: nullcontext(connections))
    tear_down(parse(), purge=False, yes=True)
    assert counts == [2, 2, 2, 2]
    assert not account.list_instances()


def test_instances_whose_jobs_are_unknown_are_deleted_only_on_request(account):
    apply()
    instances = account.list_instances()
    with pytest.raises(UnavailableError):
        tear_down(parse(), purge=False, yes=True)
    assert account.list_instances() == instances
    tear_down(parse(), wait_s=0, purge=False, yes=True)
    assert not account.list_instances()


def test_a_purge_keeps_the_key_of_backups_elsewhere_whatever_the_file_says(account):
    def read_keys():
        with closing(Account(parse())) as caller:
            return [provide_backup_key(caller, "shop", is_external=flag) for flag in (False, True)]

    apply()
    own, external = read_keys()
    tear_down(parse(), wait_s=0, purge=True, yes=True)
    assert [key in (own, external) for key in read_keys()] == [False, True]


@pytest.mark.parametrize("resource", ["DbVolumeA", "Balancer"])
def test_a_failed_creation_names_its_first_cause_and_can_be_repeated(account, resource):
    account.fail_resource(resource, "the quota is used up")
    with pytest.raises(ServiceError, match=f"{resource}: .*the quota is used up"):
        apply()
    assert apply() == 0
    assert len(account.cloud.volumes) == 2


def test_a_rolled_back_change_names_its_first_cause_and_can_be_repeated(account):
    apply()
    account.fail_resource("WorkerHostTemplate", "no such type")
    with pytest.raises(ServiceError, match=r"WorkerHostTemplate: .*no such type"):
        apply(text=FILE + WORKER)
    apply(text=FILE + WORKER)
    assert count_hosts(account, "Worker") == 1


def test_throttling_denials_and_expired_credentials_are_named(account, monkeypatch):
    monkeypatch.setattr(client, "MAX_ATTEMPTS", 2)
    account.throttle("cloudformation:CreateChangeSet", 2)
    with pytest.raises(UnavailableError) as throttled:
        apply()
    account.deny("s3:PutObject")
    with pytest.raises(DeniedError) as denied:
        apply()
    account.allow("s3:PutObject")
    account.hold("Network")
    with ThreadPoolExecutor() as pool:
        command = pool.submit(apply)
        until("the stack is being created", lambda: HOSTS in account.take_inventory())
        account.expire_credentials()
        expired = command.exception()
    account.renew_credentials()
    account.release("Network")
    assert (throttled.value.thing, denied.value.thing) == (
        "AWS cloudformation:CreateChangeSet",
        "AWS s3:PutObject",
    )
    assert (type(expired), expired.data["code"]) == (DeniedError, "ExpiredToken")
    account.throttle("cloudformation:DescribeStacks", 1)
    assert apply() == 0


def test_ctrl_c_after_each_change_is_resumed(account, monkeypatch):
    """Each run is interrupted after the first changing call that has not interrupted one yet."""
    call, seen = Account.call, set()

    def interrupt(self, service, operation, **parameters):
        response = call(self, service, operation, **parameters)
        target = str(parameters.get("StackName") or parameters.get("Key", "")).split("/")
        step = (operation, target[1] if target[0].startswith("arn:") else target[0])
        if not operation.startswith(("Describe", "Get", "List", "Head")) and step not in seen:
            seen.add(step)
            raise KeyboardInterrupt
        return response

    def complete(command):
        seen.clear()
        for _ in range(20):
            try:
                return command()
            except KeyboardInterrupt:
                continue
        raise AssertionError(seen)

    empty = account.take_inventory()
    monkeypatch.setattr(Account, "call", interrupt)
    complete(apply)
    volumes, old = set(account.cloud.volumes), set(account.list_instances("DbHostScaling"))
    complete(lambda: apply("volume_gib = 20", 'volume_gib = 30, instance_type = "m6i.large"'))
    assert set(account.cloud.volumes) == volumes
    assert sorted(volume.size_gib for volume in account.cloud.volumes.values()) == [30, 50]
    assert count_hosts(account, "Db") == 1
    assert old.isdisjoint(account.list_instances())
    complete(lambda: tear_down(parse(), wait_s=0, purge=True, yes=True))
    assert account.take_inventory() == empty


@pytest.mark.parametrize("exists", [False, True])
def test_of_two_applies_at_once_each_succeeds_or_names_the_other(account, exists):
    if exists:
        apply()
    with ThreadPoolExecutor() as pool:
        commands = [pool.submit(apply, *LARGER) for _ in range(2)]
    assert {type(command.exception()) for command in commands} <= {type(None), ConflictError}
    assert apply(*LARGER) == 0
    until("all hosts run", lambda: count_hosts(account, "Web") == 3)
    assert len(account.cloud.volumes) == 2


@pytest.mark.parametrize("action", ["cloudformation:ExecuteChangeSet", "s3:DeleteBucket"])
def test_a_purge_leaves_nothing_after_a_denied_action(account, action):
    empty = account.take_inventory()
    account.deny(action)
    with pytest.raises(DeniedError):
        apply() or tear_down(parse(), wait_s=0, purge=True, yes=True)
    account.allow(action)
    tear_down(parse(), wait_s=0, purge=True, yes=True)
    assert account.take_inventory() == empty


def test_a_stack_of_somebody_else_is_never_changed(account):
    account.create_stack(HOSTS, {"Resources": {"Gateway": {"Type": "AWS::EC2::InternetGateway"}}})
    for command in (apply, lambda: tear_down(parse(), wait_s=0, purge=True, yes=True)):
        with pytest.raises(ConflictError):
            command()
    assert not list_changing_calls(account)


def test_a_domain_gets_a_record_unless_it_has_one_or_no_zone(account, capsys):
    zone, route53 = account.create_zone("example.org"), account.cloud.moto("route53")
    for name, kind, value in (("old", "A", "192.0.2.1"), ("sub", "NS", "ns.example.net")):
        record = {"Name": f"{name}.example.org", "Type": kind, "TTL": 60}
        record["ResourceRecords"] = [{"Value": value}]
        change = {"Changes": [{"Action": "CREATE", "ResourceRecordSet": record}]}
        route53.change_resource_record_sets(HostedZoneId=zone, ChangeBatch=change)
    domains = 'domains = ["new.example.org", "old.example.org", "a.sub.example.org", "example.net"]'
    output = []

    def has_printed_record():
        output.append(capsys.readouterr().err)
        return "CNAME" in "".join(output)

    with ThreadPoolExecutor() as pool:
        command = pool.submit(apply, BALANCER, domains)
        until("the command prints the record", lambda: command.done() or has_printed_record())
        account.validate_certificate()
        command.result()
    records = account.cloud.list_resources("Route53::RecordSet")
    assert {row.properties["Name"] for row in records} == {
        "new.example.org",
        "depot.shop.stead.internal",
    }


def test_the_plan_policy_allows_a_dry_run_and_nothing_else(account):
    apply()
    before = account.take_inventory()
    account.enforce(read_policy("plan", "shop"))
    assert apply(*LARGER, dry_run=True) == EXIT_DIFFERS
    for command in (
        lambda: apply(*LARGER),
        lambda: tear_down(parse(), wait_s=0, purge=True, yes=True),
    ):
        with pytest.raises(DeniedError):
            command()
    assert account.take_inventory() == before
    with closing(Account(parse())) as caller:
        with pytest.raises(DeniedError):
            provide_backup_key(caller, "shop")
        with Instances(caller, parse()) as instances, pytest.raises(DeniedError) as denied:
            instances.log_in(next(iter(instances.instances)))
    assert denied.value.thing == "AWS ec2-instance-connect:SendSSHPublicKey"


def test_a_dry_run_with_the_plan_policy_reports_manual_changes(
    account, ring_step, monkeypatch, capsys
):
    optional_keys = f'hosts = 2, scale_cpu = 50, service_roles = ["{ARNS[0]}"]'
    edits = ("region =", "nat_gateways = 1, region =", "hosts = 2", optional_keys)
    apply(*edits)
    account.enforce(read_policy("plan", "shop"))

    def read_ring(self):
        self._connections = Mock()
        return ring_step.state

    def list_drift():
        """Return what a dry run adds to the plan of a ring that responds."""
        with monkeypatch.context() as patcher:
            patcher.setattr(StackApply, "_read_ring", read_ring)
            patcher.setattr(StackApply, "_apply_to_ring", APPLY_TO_RING)
            patcher.setattr("stead.targets.aws.apply.apply_through", lambda *row, **_: row[3].drift)
            return apply(*edits, dry_run=True)

    assert list_drift() == ()
    rule = account.cloud.list_resources("EC2::SecurityGroupIngress")[0]
    account.cloud.resources.remove(rule)

    (line,) = list_drift()
    assert rule.properties["GroupId"] in line
    capsys.readouterr()
    assert apply(*edits, dry_run=True) == EXIT_DIFFERS  # No instance responds.
    assert rule.properties["GroupId"] in capsys.readouterr().err


def test_the_apply_policy_has_no_unused_action(account):
    account.create_zone("example.org")
    site = (BALANCER, 'domains = ["example.org"]', "region =", "nat_gateways = 1, region =")
    grow_database(account, *site)
    optional_keys = f'disk_gib = 30, scale_cpu = 50, service_roles = ["{ARNS[0]}"]'
    apply(*site, "hosts = 2", f"hosts = 2, {optional_keys}")
    with closing(Account(parse())) as caller:
        assert provide_backup_key(caller, "shop") == provide_backup_key(caller, "shop")
        with pytest.raises(UnavailableError):
            await_healthy_target(caller, account.get_stack(HOSTS).outputs["TargetArn"], 0)
        with Instances(caller, parse()) as instances:
            for instance in (next(iter(instances.instances)), instances.find_depot()):
                with pytest.raises(UnavailableError):  # The plugin of these tests exits at once.
                    instances.log_in(instance)
    tear_down(parse(), wait_s=0, purge=True, yes=True)
    assert not [row.name for row in account.calls if "Denied" in row.error]
    # S3 checks ListBucket only to decide what it says about a missing object. Only the real
    # plugin resumes a session.
    assert set(account.unused_actions()) <= {"s3:ListBucket", "ssm:ResumeSession"}


def test_the_ring_learns_the_url_of_a_load_balancer_that_stays(account, ring_step):
    apply()
    assert ring_step.balancer_url == account.get_stack(HOSTS).outputs["Address"]
    apply(BALANCER, "")
    assert ring_step.balancer_url == ""
