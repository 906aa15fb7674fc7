"""What a fleet file asks of its stacks, and the templates and policies that follow from that."""

import json
import re

import pytest

from stead.agent.read_only import is_query
from stead.aws.template.data_and_hosts_stacks import (
    build_data_template,
    build_hosts_template,
    list_volumes,
)
from stead.aws.template.stack_record import Bundle, Domain, StackRecord
from stead.files.destination import Destination, choose_destination
from stead.hosts.operations import Forward
from stead.plan.data_and_backups import refuse_unprotected_data
from stead.targets.aws.core.costs import describe_cost, find_hourly_price
from stead.targets.aws.core.resource_actions import ACTIONS_BY_TYPE
from stead.targets.aws.stacks_from_file import (
    build_settings,
    imply_from_stack,
    keep_until_applied,
    require_same_network,
)
from steadlib.errors import ConflictError, FormatError, UsageError
from supervisor.features.clouds.aws.permissions import load_permissions
from tests.stead.targets.aws.files import BALANCER, FILE, WORKER, parse
from tests.support.aws.account.policies import read_policy

DOMAINS = (Domain("*.example.org", "Z1", True), Domain("example.org", "Z1", True), Domain("a.test"))
NEVER = ('name = "shop"', 'name = "shop"\nbackup-at = "never"')
ARCHIVED = ("separate-data = true", "")
NO_VOLUME = (", volume_gib = 20", "")


def build_templates(fleet, domains=(), existing=None):
    record = StackRecord(
        settings=build_settings(fleet, domains),
        bundle=Bundle("1", "a" * 64),
        depot_image="ami-12345678",
    )
    hosts = build_hosts_template(record, "bucket", load_permissions())
    return hosts, build_data_template(record, existing)


def build_largest_templates():
    fleet = parse(
        *(BALANCER, 'domains = ["example.org"]'),
        *("hosts = 2", "hosts = 2, scale_cpu = 50, warm_pool = 1, disk_gib = 50"),
        *('"eu-west-1"', '"eu-west-1", nat_gateways = 1'),
    )
    return build_templates(fleet, DOMAINS)


@pytest.mark.parametrize(
    "edit",
    [
        ('"acme/api"', '"acme/api/2.0.0"'),
        (
            BALANCER,
            f'{BALANCER}\n[config."api.default"]\nport = 1\n[secret.a]\nkeys = ["api.default:a"]',
        ),
        (BALANCER, f'{BALANCER}\n[service.more]\nident = "acme/more"\nroles = ["web"]'),
    ],
    ids=["release", "setting and secret", "service"],
)
def test_the_services_do_not_change_the_settings(edit):
    assert build_settings(parse(*edit), ()) == build_settings(parse(), ())


def test_security_groups_follow_the_binds():
    resources = build_templates(parse(text=FILE + WORKER))[0]["Resources"]
    rules = {
        (
            rule["SourceSecurityGroupId"]["Fn::GetAtt"][0],
            rule["GroupId"]["Fn::GetAtt"][0],
            rule["ToPort"],
        )
        for item in resources.values()
        if item["Type"] == "AWS::EC2::SecurityGroupIngress"
        for rule in [item["Properties"]]
    }
    assert {rule for rule in rules if rule[0] != rule[1] or rule[0] == "HostGroup"} == {
        ("HostGroup", "HostGroup", 9638),
        ("WebRoleGroup", "DbRoleGroup", 65535),
        ("BalancerGroup", "WebRoleGroup", 8080),
        ("BalancerGroup", "WebRoleGroup", 9631),
    }
    assert "SecurityGroupIngress" not in resources["HostGroup"]["Properties"]


def test_what_the_file_removes_stays_until_the_services_have_changed():
    old = build_settings(parse(text=FILE + WORKER), DOMAINS)
    new = build_settings(parse(BALANCER, "", 'binds = ["database:postgresql.default"]', ""), ())
    assert keep_until_applied(old, new) == old
    assert keep_until_applied(new, old) == old


def test_a_role_that_scales_by_itself_can_be_scaled_to_zero():
    parameters = build_templates(parse("hosts = 2", "hosts = 0, scale_cpu = 50"))[0]["Parameters"]
    assert (parameters["WebHosts"]["Default"], parameters["WebMaxHosts"]["Default"]) == (0, 0)


def test_the_common_name_of_the_certificate_is_one_with_a_zone():
    hosts, _ = build_templates(parse(BALANCER, 'domains = ["example.org"]'), DOMAINS)
    assert hosts["Resources"]["Certificate"]["Properties"]["DomainName"] == "example.org"


def test_the_hosts_may_use_their_volumes_and_backups():
    policy = build_templates(parse())[0]["Resources"]["DbHostPolicy"]
    granted = set(re.findall(r'"(\w+:\w+)"', json.dumps(policy)))
    assert {*load_permissions()["volume"], *load_permissions()["backups"]} <= granted


def test_a_volume_is_never_removed_and_never_shrinks():
    first = build_templates(parse("hosts = 1", "hosts = 3"))[1]
    second = build_templates(parse("volume_gib = 20", "volume_gib = 10"), existing=first)[1]
    third = build_templates(parse(*NO_VOLUME), existing=second)[1]
    assert first == second == third
    larger = build_templates(parse("volume_gib = 20", "volume_gib = 30"), existing=first)[1]
    assert list_volumes(larger) == {
        "DbVolumeA": 30,
        "DbVolumeB": 20,
        "DbVolumeC": 20,
        "DepotVolume": 50,
    }


@pytest.mark.parametrize(
    ("hosts", "zones", "percentage"), [(0, 1, 0), (1, 1, 0), (2, 2, 50), (3, 3, 66)]
)
def test_a_role_with_volumes_starts_in_their_zones_and_terminates_first(hosts, zones, percentage):
    template, data = build_templates(parse("hosts = 1", f"hosts = {hosts}"))
    group = template["Resources"]["DbHostScaling"]["Properties"]
    assert len(group["VPCZoneIdentifier"]) == len(list_volumes(data)) - 1 == zones
    policy = {"MinHealthyPercentage": percentage, "MaxHealthyPercentage": 100}
    assert group["InstanceMaintenancePolicy"] == policy


@pytest.mark.parametrize(
    "keys", ["hosts = 4", "hosts = 1, scale_cpu = 50", "hosts = 1, warm_pool = 1"]
)
def test_a_role_cannot_have_more_hosts_than_volumes(keys):
    with pytest.raises(UsageError):
        build_templates(parse("hosts = 1", keys))


@pytest.mark.parametrize(
    "edit",
    [
        ('"eu-west-1"', '"Ireland"'),
        ('"eu-west-1"', '"eu-west-1", image = "debian"'),
        ('"eu-west-1"', '"eu-west-1", zone = 2'),
        ('account = "123456789012", ', ""),
        ("hosts = 2", "disk_gib = 4"),
        ('name = "shop"', 'name = "shop"\ncertificates = "letsencrypt"'),
        ('roles = ["db"]', 'roles = ["db"]\ndomains = ["example.org"]'),
    ],
)
def test_an_invalid_file_is_rejected(edit):
    with pytest.raises(FormatError):
        build_settings(parse(*edit), ())


def test_a_change_that_would_replace_all_instances_at_once_is_refused():
    new = build_settings(parse("hosts = 2", 'instance_type = "t4g.small"'), ())
    with pytest.raises(ConflictError):
        require_same_network(build_settings(parse(), ()), new)


@pytest.mark.parametrize(
    ("edits", "is_refused"),
    [
        (NO_VOLUME, False),
        (NEVER, False),
        ((*NEVER, *NO_VOLUME), True),
        ((*NO_VOLUME, 'name = "shop"', 'name = "shop"\nbackup-to = "/var/backups"'), True),
        ((*NEVER, *NO_VOLUME, 'roles = ["db"]', 'roles = ["db"]\ndisposable-data = true'), False),
        ((*NEVER, "hosts = 1, volume_gib = 20", "hosts = 3"), True),
        (
            (
                *NEVER,
                "1, volume_gib = 20",
                "3",
                'roles = ["db"]',
                'roles = ["db"]\ntopology = "leader"',
            ),
            False,
        ),
    ],
    ids=["backup", "volume", "nothing", "local backup", "disposable", "no replica", "replica"],
)
def test_data_needs_a_volume_a_replica_or_a_backup(edits, is_refused):
    fleet = parse(*edits)
    fleet = imply_from_stack(fleet, build_settings(fleet, ()), "s3://bucket")
    if is_refused:
        with pytest.raises(ConflictError):
            refuse_unprotected_data(fleet, None, needs={})
    else:
        refuse_unprotected_data(fleet, None, needs={})


def test_the_cost_is_the_sum_of_the_list_prices():
    hourly = 4 * 0.0208 + 7 * 0.005 + 0.0225
    monthly = 730 * hourly + (4 * 20 + 70) * 0.08 + 0.5
    assert f"${monthly:.0f} " in describe_cost(build_settings(parse(), ()), 70)
    assert find_hourly_price("m6i.4xlarge") == pytest.approx(0.768)
    assert "p5.48xlarge" in describe_cost(
        build_settings(parse("hosts = 2", 'instance_type = "p5.48xlarge"'), ()), 0
    )


def test_the_cost_includes_the_requests_of_a_log_archive():
    monthly = 730 * 1800 * (9 * 0.005 + 4 * 0.0004) / 1000
    assert f"${monthly:.0f} " in describe_cost(build_settings(parse(*ARCHIVED), ()), 70)
    for fleet in (parse(), parse(*ARCHIVED, *NEVER)):
        assert f"${monthly:.0f} " not in describe_cost(build_settings(fleet, ()), 70)


def test_an_existing_bucket_expires_the_old_locks_of_a_new_log_archive_after_a_day():
    def list_short_lived(template):
        bucket = template["Resources"]["RingBucket"]["Properties"]
        return [
            rule["Prefix"]
            for rule in bucket["LifecycleConfiguration"]["Rules"]
            if rule.get("NoncurrentVersionExpiration") == {"NoncurrentDays": 1}
        ]

    _, before = build_templates(parse())
    _, after = build_templates(parse(*ARCHIVED), existing=before)
    archive = "backups/shop.fleet/postgresql.log"
    assert list_short_lived(before) == []
    assert list_short_lived(after) == [f"{archive}/locks/", f"{archive}/index/"]
    assert build_templates(parse(*ARCHIVED), existing=after)[1] == after


def test_the_stack_policy_covers_exactly_the_types_of_the_templates():
    resources = [
        item for template in build_largest_templates() for item in template["Resources"].values()
    ]
    assert {item["Type"].removeprefix("AWS::") for item in resources} == ACTIONS_BY_TYPE.keys()


@pytest.mark.parametrize("name", ["plan", "apply", "stack"])
def test_a_policy_fits_into_iam(name):
    assert len(json.dumps(read_policy(name, "x" * 26), separators=(",", ":"))) <= 6144


@pytest.mark.slow
def test_cfn_lint_has_no_finding():
    api = pytest.importorskip("cfnlint.api")
    for template in (
        *build_templates(parse()),
        *build_templates(parse(BALANCER, "")),
        *build_largest_templates(),
    ):
        assert not api.lint(json.dumps(template))


def test_a_file_of_an_earlier_version_is_still_applied_with_a_token(monkeypatch):
    monkeypatch.setenv("STEAD_SUP_URL", "https://host.example.org")
    assert choose_destination(parse()) is Destination.AWS
    old = parse(
        'aws = { account = "123456789012", region = "eu-west-1" }',
        "",
        "{ hosts",
        '{ account = "123456789012", hosts',
    )
    assert choose_destination(old) is Destination.SUPERVISOR


@pytest.mark.parametrize(
    ("command", "fields", "is_allowed"),
    [
        ("fleet state", {}, True),
        ("fleet publish", {"dry_run": True}, True),
        ("fleet publish", {}, False),
        ("config show", {"reveal": True}, False),
        ("fleet state", {"command": "term"}, False),
    ],
)
def test_the_read_only_agent_forwards_only_queries(command, fields, is_allowed):
    assert is_query(Forward(command, fields)) == is_allowed
