"""Tests that `stead aws doctor` reports each misconfiguration with a fix, using moto as AWS.

Exit code 12 means that a check failed.
"""

import asyncio
import json
from functools import partial

import pytest

from stead.aws.doctor import probes
from stead.aws.doctor.core.findings import AwsFacts, run_checks
from stead.aws.doctor.probes import gather_facts
from stead.aws.template.iam_roles import build_host_statements
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.yaml_text import render_yaml
from steadlib.clouds.aws.client import Aws
from supervisor.base.finding import FindingLevel
from supervisor.features.clouds.aws.permissions import (
    OPTIONAL_FEATURES,
    STACK_FEATURES,
    load_permissions,
)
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
    """Create a three-host stack and return its instance IDs; the test acts as the first host."""
    call(
        "cloudformation",
        "CreateStack",
        StackName="fleet",
        TemplateBody=render_yaml(build_fleet_template(FLEETS["plain"], load_permissions())),
    )
    (group,) = call("autoscaling", "DescribeAutoScalingGroups")["AutoScalingGroups"]
    hosts = [instance["InstanceId"] for instance in group["Instances"]]
    imds.set_instance(hosts[0])
    aws.complete_lifecycle_actions()
    # moto does not implement instance refreshes.
    aws.rules.append(
        lambda call: NO_REFRESHES if call.action == "DescribeInstanceRefreshes" else None
    )
    return hosts


@pytest.fixture
def require_imdsv2(aws):
    """Report IMDSv2 as required, because moto ignores the launch template's metadata options."""
    aws.edit_responses(
        "DescribeInstances",
        lambda text: text.replace("<httpTokens>optional<", "<httpTokens>required<"),
    )


def run_doctor_checks(changes=(None,)):
    """Call each function in `changes` and return the doctor's findings after each one."""

    async def main():
        aws = Aws()
        try:
            for change in changes:
                if change:
                    change()
                findings.append(run_checks(await gather_facts(aws, "", ())))
        finally:
            await aws.close()

    findings = []
    asyncio.run(main())
    return findings


WITHOUT_PROBE = {
    "autoscaling:CancelInstanceRefresh",
    "cloudformation:SignalResource",
    "sts:AssumeRole",
    "ssm:PutParameter",
}  # These permissions cannot be probed without side effects.


def filter_problems(findings):
    return [finding for finding in findings if finding.level is not FindingLevel.OK]


def test_host_created_from_the_template_passes_all_checks(fleet, require_imdsv2):
    result = forked.stead("aws", "doctor")
    assert (result.returncode, result.stderr) == (0, "no problems found\n"), result.stdout
    assert "2 other hosts of ring prod can reach port 9638" in result.stdout
    (unchecked,) = [line for line in result.stdout.splitlines() if "not checked" in line]
    assert unchecked.endswith("sts:AssumeRole: cannot be tested without side effects")


def test_roles_of_loaded_services_are_checked(aws, imds, tmp_path):
    imds.set_instance("i-1")
    specs = tmp_path / "sup" / "default" / "specs"
    specs.mkdir(parents=True)
    (specs / "web.spec").write_text(
        'ident = "t/web"\nisolate = true\naws_role = "arn:aws:iam::123456789012:role/web"\n'
    )
    command = ("aws", "doctor", "--feature", "service-roles", f"--root={tmp_path}")
    assert forked.stead(*command).returncode == 0
    aws.stub_response("AssumeRole", query_error("AccessDenied", status=403))
    assert forked.stead(*command).returncode == 12


def test_missing_optional_permission_fails_only_if_its_feature_is_requested(
    aws, fleet, require_imdsv2
):
    """The template grants these permissions only when the matching option is used."""
    granted = {
        action
        for statement in build_host_statements(load_permissions(), FLEETS["plain"])
        for action in statement["Action"]
    }
    refusal = json_error("AccessDeniedException", "because")
    aws.rules.insert(
        0,
        lambda call: (
            refusal
            if call.service in ("logs", "events") and f"{call.service}:{call.action}" not in granted
            else None
        ),
    )
    result = forked.stead("aws", "doctor", "--quiet")
    assert result.returncode == 0, result.stdout
    assert (
        "events:PutEvents is missing (required for monitoring); only --notify eventbridge needs it"
        in result.stdout
    )
    result = forked.stead("aws", "doctor", "--quiet", "--feature", "monitoring")
    assert result.returncode == 12, result.stdout


def test_each_missing_permission_is_reported(aws, fleet, require_imdsv2):
    """A missing permission must not affect any other check."""
    unchecked = {"dns", "dns-namespace", "ring-snapshot", *OPTIONAL_FEATURES, *STACK_FEATURES}
    checked = (actions for name, actions in load_permissions().items() if name not in unchecked)
    permissions = sorted({action for actions in checked for action in actions} - WITHOUT_PROBE)
    # Reserve the first rule, which `refuse` replaces for each permission in turn.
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

    for permission, findings in zip(
        permissions, run_doctor_checks([partial(refuse, name) for name in permissions]), strict=True
    ):
        (missing,) = filter_problems(findings)
        assert missing.description.startswith(f"{permission} is missing (required for "), missing
        # The impact quotes AWS's error message, which is "because" in the stub.
        assert (missing.impact, missing.fix) == (
            "because",
            f"allow {permission} in the policy of user moto",
        )


def test_closed_port_is_reported_with_the_command_that_opens_it(fleet, require_imdsv2):
    groups = call("ec2", "DescribeSecurityGroups")["SecurityGroups"]
    (hosts,) = [group for group in groups if group["Description"] == "hosts of ring prod"]
    udp = [rule for rule in hosts["IpPermissions"] if rule["IpProtocol"] == "udp"]
    call("ec2", "RevokeSecurityGroupIngress", GroupId=hosts["GroupId"], IpPermissions=udp)
    result = forked.stead("aws", "doctor", "--json")
    (finding,) = [row for row in json.loads(result.stdout) if row["level"] != "ok"]
    assert (result.returncode, finding["check"]) == (12, "security groups")
    assert finding["what"].startswith("inbound udp to port 9638 from i-")
    assert finding["what"].endswith(f" is not allowed by {hosts['GroupId']}")
    assert finding["fix"].endswith(
        f"--group-id {hosts['GroupId']} --protocol udp --port 9638 --source-group "
        f"{hosts['GroupId']}"
    )


def test_no_api_calls_are_made_without_credentials(aws, imds, monkeypatch):
    imds.set_instance("i-1")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    result = forked.stead("aws", "doctor", "--quiet")
    assert result.returncode == 12
    assert "role: this host has no credentials" in result.stdout
    assert "fix: attach an IAM role to the instance" in result.stdout
    assert not aws.calls


def test_clock_skew_is_reported(aws, imds, monkeypatch):
    imds.set_instance("i-1")
    wall = probes.clock.wall
    monkeypatch.setattr(probes.clock, "wall", lambda: wall() + 400)
    (findings,) = run_doctor_checks()
    (clock_finding,) = [finding for finding in findings if finding.check == "clock"]
    # AWS reports the time in whole seconds.
    assert (clock_finding.level, clock_finding.description) in {
        (FindingLevel.BAD, f"6 min {seconds} s ahead of AWS") for seconds in (40, 41)
    }


def test_fix_for_missing_vpc_endpoint_uses_the_endpoint_service_name():
    """The SDK's name for a service can differ from the name of its VPC endpoint."""
    (finding,) = filter_problems(
        run_checks(AwsFacts(region="eu-west-1", unresponsive_services=("elbv2",)))
    )
    assert finding.fix.endswith("com.amazonaws.eu-west-1.elasticloadbalancing")


def test_unknown_feature_is_a_usage_error(aws):
    result = forked.stead("aws", "doctor", "--feature", "joining")
    assert (result.returncode, "one of ring-key, auto-scaling, launch" in result.stderr) == (
        2,
        True,
    )
