"""`stead aws doctor` on instances of moto: what is right, and each fault with its fix."""

import asyncio
import json
from functools import partial

import pytest

from stead.aws.doctor import probes
from stead.aws.doctor.core.findings import AwsFacts, run_checks
from stead.aws.doctor.probes import gather_facts
from stead.aws.template.roles import build_host_statements
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws
from supervisor.base.finding import FindingLevel
from supervisor.clouds.aws.permissions import OPTIONAL_FEATURES, load_permissions
from tests.support import forked
from tests.support.aws.fake_aws import json_error, query_error
from tests.support.aws.fleets import FLEETS

pytestmark = pytest.mark.slow

NO_REFRESHES = (
    200,
    {"Content-Type": "text/xml"},
    b"<R><DescribeInstanceRefreshesResult><InstanceRefreshes/></DescribeInstanceRefreshesResult></R>",
)


def call(service, operation, **parameters):
    async def main():
        aws = Aws()
        try:
            return await aws.call(service, operation, **parameters)
        finally:
            await aws.close()

    return asyncio.run(main())


@pytest.fixture
def fleet(aws, imds):
    """Ids of the three hosts of `stead aws template`. This process is on the first."""
    call(
        "cloudformation",
        "CreateStack",
        StackName="fleet",
        TemplateBody=render_yaml(build_fleet_template(FLEETS["plain"], load_permissions())),
    )
    (group,) = call("autoscaling", "DescribeAutoScalingGroups")["AutoScalingGroups"]
    hosts = [each["InstanceId"] for each in group["Instances"]]
    imds.be(hosts[0])
    aws.complete_lifecycle_actions()
    # moto has none
    aws.rules.append(
        lambda call: NO_REFRESHES if call.action == "DescribeInstanceRefreshes" else None
    )
    return hosts


@pytest.fixture
def only_version_two(aws):
    """moto does not apply the launch template's options."""
    aws.change(
        "DescribeInstances",
        lambda text: text.replace("<httpTokens>optional<", "<httpTokens>required<"),
    )


def examined(changes=(None,)):
    """The findings after each of these changes of the rules, with one connection."""

    async def main():
        aws = Aws()
        try:
            for change in changes:
                if change:
                    change()
                found.append(run_checks(await gather_facts(aws, "", ())))
        finally:
            await aws.close()

    found = []
    asyncio.run(main())
    return found


WITHOUT_PROBE = {
    "autoscaling:CancelInstanceRefresh",
    "cloudformation:SignalResource",
    "sts:AssumeRole",
    "ssm:PutParameter",
}  # no call shows them without an effect


def problems(found):
    return [finding for finding in found if finding.level is not FindingLevel.OK]


def test_a_host_of_the_template_has_what_it_needs(fleet, only_version_two):
    done = forked.stead("aws", "doctor")
    assert (done.returncode, done.stderr) == (0, "no problems found\n"), done.stdout
    assert "2 other hosts of ring prod can reach port 9638" in done.stdout
    (unchecked,) = [line for line in done.stdout.splitlines() if "not checked" in line]
    assert unchecked.endswith("sts:AssumeRole: cannot be tested without side effects")


def test_the_roles_of_loaded_services_are_tried(aws, imds, tmp_path):
    imds.be("i-1")
    specs = tmp_path / "sup" / "default" / "specs"
    specs.mkdir(parents=True)
    (specs / "web.spec").write_text(
        'ident = "t/web"\nisolate = true\naws_role = "arn:aws:iam::123456789012:role/web"\n'
    )
    command = ("aws", "doctor", "--feature", "service-roles", f"--root={tmp_path}")
    assert forked.stead(*command).returncode == 0
    aws.refuse("AssumeRole", query_error("AccessDenied", status=403))
    assert forked.stead(*command).returncode == 12


def test_permissions_that_only_an_option_brings_are_no_errors(aws, fleet, only_version_two):
    """The template's role does not have them without the option."""
    given = {
        action
        for each in build_host_statements(load_permissions(), FLEETS["plain"])
        for action in each["Action"]
    }
    refusal = json_error("AccessDeniedException", "because")
    aws.rules.insert(
        0,
        lambda call: (
            refusal
            if call.service in ("logs", "events") and f"{call.service}:{call.action}" not in given
            else None
        ),
    )
    done = forked.stead("aws", "doctor", "--quiet")
    assert done.returncode == 0, done.stdout
    assert (
        "events:PutEvents is missing (required for monitoring); only --notify eventbridge needs it"
        in done.stdout
    )
    done = forked.stead("aws", "doctor", "--quiet", "--feature", "monitoring")
    assert done.returncode == 12, done.stdout


def test_each_permission_that_the_role_lacks_is_named(aws, fleet, only_version_two):
    """One after the other. A missing permission affects no other check."""
    checked = (
        actions
        for feature, actions in load_permissions().items()
        if feature not in ("dns", "dns-namespace", "ring-snapshot", *OPTIONAL_FEATURES)
    )
    wanted = sorted({action for actions in checked for action in actions} - WITHOUT_PROBE)
    aws.rules.insert(0, lambda _: None)

    def refuse(permission):
        json_api = permission.startswith(
            ("cloudwatch:", "events:", "logs:", "secretsmanager:", "ssm:")
        )
        refusal = (
            json_error("AccessDeniedException", "because")
            if json_api
            else query_error("AccessDenied", "because", status=403)
        )
        aws.rules[0] = lambda call: refusal if call.action == permission.partition(":")[2] else None

    for permission, found in zip(
        wanted, examined([partial(refuse, each) for each in wanted]), strict=True
    ):
        (missing,) = problems(found)
        assert missing.description.startswith(f"{permission} is missing (required for "), missing
        assert (missing.impact, missing.fix) == (
            "because",
            f"allow {permission} in the policy of user moto",
        )


def test_a_closed_port_is_named_with_the_command_that_opens_it(fleet, only_version_two):
    groups = call("ec2", "DescribeSecurityGroups")["SecurityGroups"]
    (hosts,) = [each for each in groups if each["Description"] == "hosts of ring prod"]
    udp = [rule for rule in hosts["IpPermissions"] if rule["IpProtocol"] == "udp"]
    call("ec2", "RevokeSecurityGroupIngress", GroupId=hosts["GroupId"], IpPermissions=udp)
    done = forked.stead("aws", "doctor", "--json")
    (found,) = [row for row in json.loads(done.stdout) if row["level"] != "ok"]
    assert (done.returncode, found["check"]) == (12, "security groups")
    assert found["what"].startswith("inbound udp to port 9638 from i-")
    assert found["what"].endswith(f" is not allowed by {hosts['GroupId']}")
    assert found["fix"].endswith(
        f"--group-id {hosts['GroupId']} --protocol udp --port 9638 --source-group "
        f"{hosts['GroupId']}"
    )


def test_without_credentials_nothing_else_is_asked(aws, imds, monkeypatch):
    imds.be("i-1")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    done = forked.stead("aws", "doctor", "--quiet")
    assert done.returncode == 12
    assert "role: this host has no credentials" in done.stdout
    assert "fix: attach an IAM role to the instance" in done.stdout
    assert not aws.calls


def test_a_wrong_clock(aws, imds, monkeypatch):
    imds.be("i-1")
    wall = probes.clock.wall
    monkeypatch.setattr(probes.clock, "wall", lambda: wall() + 400)
    (findings,) = examined()
    (found,) = [finding for finding in findings if finding.check == "clock"]
    # AWS says whole seconds
    assert (found.level, found.description) in {
        (FindingLevel.BAD, f"6 min {off} s ahead of AWS") for off in (40, 41)
    }


def test_the_missing_endpoint_has_its_own_name():
    """AWS's programs call some services otherwise."""
    (found,) = problems(run_checks(AwsFacts(region="eu-west-1", unresponsive_services=("elbv2",))))
    assert found.fix.endswith("com.amazonaws.eu-west-1.elasticloadbalancing")


def test_an_unknown_feature(aws):
    done = forked.stead("aws", "doctor", "--feature", "joining")
    assert (done.returncode, "one of ring-key, auto-scaling, launch" in done.stderr) == (2, True)
