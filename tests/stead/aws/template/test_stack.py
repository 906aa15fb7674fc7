"""Tests for the contents of the generated CloudFormation template.

The template must open only the required ports, grant minimal permissions, contain no secrets, and
be deterministic.
"""

import json
import re
import subprocess
from dataclasses import replace

import pytest

from stead.aws.template.depot_user_data import render_depot_script, render_depot_user_data
from stead.aws.template.endpoints import list_required_services
from stead.aws.template.iam_roles import READ_ACTIONS, UNSCOPED_ACTIONS, build_host_statements
from stead.aws.template.options import Fleet
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.user_data import render_host_script, render_host_user_data
from stead.aws.template.yaml_text import render_yaml
from stead.files.aws_roles import AwsRole
from stead.targets.aws.stacks_from_file import build_settings
from steadlib.errors import LimitError, UsageError
from supervisor.features.clouds.aws.permissions import OPTIONAL_FEATURES, load_permissions
from tests.stead.targets.aws.files import parse
from tests.support.aws.fleets import (
    ARCHIVE,
    ELB_ARN_PREFIX,
    EXISTING_NETWORK,
    FLEETS,
    SHA256,
    WHEEL,
)


def get_resources(fleet, kind):
    """Return the properties of all resources of one type, by logical ID."""
    return {
        name: resource["Properties"]
        for name, resource in build_fleet_template(fleet, load_permissions())["Resources"].items()
        if resource["Type"] == f"AWS::{kind}"
    }


def list_ingress_rules(fleet):
    """Return all ingress rules as (security group, protocol, port, source)."""
    rules = set()
    for name, resource in get_resources(fleet, "EC2::SecurityGroup").items():
        rules |= {
            (name, *summarize_rule(rule)) for rule in resource.get("SecurityGroupIngress", [])
        }
    return rules | {
        (resource["GroupId"]["Fn::GetAtt"][0], *summarize_rule(resource))
        for resource in get_resources(fleet, "EC2::SecurityGroupIngress").values()
    }


def summarize_rule(rule):
    assert rule["FromPort"] == rule["ToPort"]
    source = rule.get("CidrIp") or rule["SourceSecurityGroupId"]
    return (
        rule["IpProtocol"],
        rule["FromPort"],
        source if isinstance(source, str) else source["Fn::GetAtt"][0],
    )


GOSSIP_RULES = {("HostGroup", "tcp", 9638, "HostGroup"), ("HostGroup", "udp", 9638, "HostGroup")}


@pytest.mark.parametrize(
    ("fleet", "ports"),
    [
        (
            FLEETS["plain"],
            {
                ("BalancerGroup", "tcp", 80, "0.0.0.0/0"),
                ("HostGroup", "tcp", 8080, "BalancerGroup"),
            },
        ),
        (
            FLEETS["graviton-tls"],
            {
                ("BalancerGroup", "tcp", 80, "0.0.0.0/0"),
                ("BalancerGroup", "tcp", 443, "0.0.0.0/0"),
                ("HostGroup", "tcp", 8080, "BalancerGroup"),
                ("HostGroup", "tcp", 22, "192.0.2.0/24"),
            },
        ),
        (FLEETS["existing-network"], set()),
        (FLEETS["existing-listener"], {("HostGroup", "tcp", 8080, "sg-0123456789abcdef0")}),
        (FLEETS["existing-target-group"], {("HostGroup", "tcp", 8080, "10.0.0.0/16")}),
        (
            Fleet(wheel=WHEEL, port=0, depot_image="ami-1"),
            {("DepotGroup", "tcp", 9636, "HostGroup")},
        ),
        # EC2 rejects an address without the /32 suffix.
        (
            Fleet(wheel=WHEEL, port=0, ssh="203.0.113.7"),
            {("HostGroup", "tcp", 22, "203.0.113.7/32")},
        ),
    ],
)
def test_only_the_needed_ports_are_open(fleet, ports):
    assert list_ingress_rules(fleet) == GOSSIP_RULES | ports


@pytest.mark.parametrize("name", FLEETS)
def test_every_host_requires_imdsv2(name):
    """This includes the depot, whose launch template exists only for this setting."""
    for resource in get_resources(FLEETS[name], "EC2::LaunchTemplate").values():
        options = resource["LaunchTemplateData"]["MetadataOptions"]
        assert (options["HttpTokens"], options["HttpPutResponseHopLimit"]) == ("required", 1)
    for resource in get_resources(FLEETS[name], "EC2::Instance").values():
        assert resource["LaunchTemplate"]


def test_the_load_balancer_does_not_replace_hosts():
    """With ELB health checks, Auto Scaling would replace every host that runs a bad release."""
    (group,) = get_resources(FLEETS["plain"], "AutoScaling::AutoScalingGroup").values()
    assert group["HealthCheckType"] == "EC2"


def test_every_permission_is_in_the_role_and_limited_to_the_ring():
    """Every action needs a resource or a condition, except those that AWS cannot restrict."""
    statements = build_host_statements(
        load_permissions(),
        replace(
            FLEETS["all-options-of-hosts"],
            dns_zone="Z0123456789ABCDEFGHIJ",
            dns_namespace=True,
            service_roles={"web": ()},
            volume_gib=10,
            hosts=1,
            scale_cpu=0,
            warm_pool=0,
            own_stack=build_settings(parse(), ()),
        ),
    )
    expected = [
        action
        for feature, actions in load_permissions().items()
        if feature not in OPTIONAL_FEATURES
        for action in actions
    ]
    assert sorted(action for statement in statements for action in statement["Action"]) == sorted(
        expected
    )
    for statement in statements:
        if not all(
            READ_ACTIONS.fullmatch(action) or action in UNSCOPED_ACTIONS
            for action in statement["Action"]
        ):
            assert statement["Resource"] != "*" or statement["Condition"], statement


def test_permissions_of_unused_features_are_omitted():
    granted = {
        action
        for statement in build_host_statements(load_permissions(), FLEETS["existing-network"])
        for action in statement["Action"]
    }
    assert not {action.partition(":")[0] for action in granted} & {
        "elasticloadbalancing",
        "route53",
        "servicediscovery",
    }


def test_optional_permissions_are_granted_only_with_their_option():
    """Otherwise hosts would have more privileges than they need."""

    def list_actions(name):
        return {
            action
            for statement in build_host_statements(load_permissions(), FLEETS[name])
            for action in statement["Action"]
        }

    with_options = {
        "sts:AssumeRole",
        "logs:PutLogEvents",
        "logs:CreateLogStream",
        "events:PutEvents",
    }
    assert list_actions("all-options-of-hosts") - list_actions("plain") == with_options
    statements = build_host_statements(load_permissions(), FLEETS["all-options-of-hosts"])
    assert {
        str(statement["Resource"])
        for statement in statements
        if "sts:AssumeRole" in statement["Action"]
    } == {"['arn:aws:iam::210987654321:role/members']"}


def test_hosts_are_in_three_zones():
    """With three voting hosts in two zones, one zone failure could remove the majority."""
    (group,) = get_resources(FLEETS["plain"], "AutoScaling::AutoScalingGroup").values()
    zones = {
        subnet["AvailabilityZone"]["Fn::Select"][0]
        for subnet in get_resources(FLEETS["plain"], "EC2::Subnet").values()
    }
    assert (len(group["VPCZoneIdentifier"]), zones) == (3, {0, 1, 2})


def test_private_hosts_have_no_public_address_and_use_nat_gateways():
    """A zone without its own NAT gateway routes through the last one."""
    fleet = FLEETS["private"]
    (group,) = get_resources(fleet, "AutoScaling::AutoScalingGroup").values()
    hosts = [entry["Ref"] for entry in group["VPCZoneIdentifier"]]
    assert hosts == ["HostSubnetA", "HostSubnetB", "HostSubnetC"]
    assert not any(
        get_resources(fleet, "EC2::Subnet")[name].get("MapPublicIpOnLaunch") for name in hosts
    )
    gateways = {
        name: entry["NatGatewayId"]["Ref"]
        for name, entry in get_resources(fleet, "EC2::Route").items()
        if "NatGatewayId" in entry
    }
    assert gateways == {
        "HostSubnetAWay": "SubnetANat",
        "HostSubnetBWay": "SubnetBNat",
        "HostSubnetCWay": "SubnetBNat",
    }
    # S3 traffic through the gateway endpoint is free, so the public route table and all three
    # private ones use it.
    assert len(get_resources(fleet, "EC2::VPCEndpoint")["BucketEndpoint"]["RouteTableIds"]) == 4
    balancer = get_resources(fleet, "ElasticLoadBalancingV2::LoadBalancer")["Balancer"]
    assert [entry["Ref"] for entry in balancer["Subnets"]] == ["SubnetA", "SubnetB", "SubnetC"]


def test_hosts_without_internet_access_get_the_required_vpc_endpoints():
    """AWS service names resolve to the endpoints for the whole VPC, including the depot."""
    fleet = FLEETS["endpoints"]
    assert not [
        entry for entry in get_resources(fleet, "EC2::Route").values() if "NatGatewayId" in entry
    ]
    endpoints = get_resources(fleet, "EC2::VPCEndpoint")
    by_service = {
        entry["ServiceName"]["Fn::Sub"].rpartition(".")[2]: entry for entry in endpoints.values()
    }
    assert by_service.keys() == {
        "s3",
        "autoscaling",
        "cloudformation",
        "ec2",
        "elasticloadbalancing",
        "events",
        "logs",
        "secretsmanager",
        "ssm",
        "ssmmessages",
    }
    assert [entry["Ref"] for entry in by_service["s3"]["RouteTableIds"]] == [
        "Routes",
        "HostSubnetATable",
        "HostSubnetBTable",
        "HostSubnetCTable",
    ]
    assert ("EndpointGroup", "tcp", 443, "10.64.0.0/16") in list_ingress_rules(fleet)
    assert endpoints.keys() - {"BucketEndpoint"} <= set(
        build_fleet_template(fleet, load_permissions())["Resources"]["HostScaling"]["DependsOn"]
    )


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"port": 0},
        {"fingerprint": "0123456789abcdef" * 2},
        {"member_roles": FLEETS["all-options-of-hosts"].member_roles},
    ],
)
def test_each_service_of_the_role_has_an_endpoint(options):
    """Alarms and secrets are excluded, because operators opt in to them later."""
    fleet = replace(FLEETS["endpoints"], more_endpoints=(), session_manager=False, **options)
    services = {
        action.partition(":")[0]
        for statement in build_host_statements(load_permissions(), fleet)
        if not statement["Sid"].startswith(
            ("Secrets", "RingSnapshot")
        )  # S3 has a gateway endpoint.
        for action in statement["Action"]
    }
    # GetCallerIdentity requires no permission.
    implicit = {"sts"} if fleet.fingerprint else set()
    assert (
        set(list_required_services(fleet)) == services - {"cloudwatch", "secretsmanager"} | implicit
    )


def test_the_number_of_hosts_is_fixed_unless_the_group_scales():
    """An unnecessarily high maximum would only allow a mistake to start more hosts."""
    fixed, scaled = (
        get_resources(FLEETS[name], "AutoScaling::AutoScalingGroup")["HostScaling"]
        for name in ("plain", "all-options-of-hosts")
    )
    assert fixed["MaxSize"] == {"Fn::If": ["FixedNumber", {"Ref": "Hosts"}, {"Ref": "MaxHosts"}]}
    assert scaled["MaxInstanceLifetime"] == 14 * 86_400
    max_hosts = [
        build_fleet_template(FLEETS[name], load_permissions())["Parameters"]["MaxHosts"]["Default"]
        for name in ("plain", "all-options-of-hosts")
    ]
    assert max_hosts == [0, 6]  # 0 selects a fixed size, and 6 is twice the default size.


def test_monitoring_options_are_passed_to_the_supervisor():
    assert render_host_script(FLEETS["all-options-of-hosts"]).endswith(
        " --cloudwatch /stead/prod --notify eventbridge --notify eventbridge:ops\n"
    )


def test_hosts_may_send_events_to_the_named_buses_only():
    statements = build_host_statements(load_permissions(), FLEETS["all-options-of-hosts"])
    (buses,) = (
        str(statement["Resource"])
        for statement in statements
        if "events:PutEvents" in statement["Action"]
    )
    assert "event-bus/default'" in buses
    assert "event-bus/ops'" in buses


@pytest.mark.parametrize(
    "target", ["https://example.org/hook", "exec:/bin/mail", "eventbridge:a b", "ops"]
)
def test_notify_targets_other_than_eventbridge_are_rejected(target):
    """Other targets need a secret, so the supervisor would fail to start on every host."""
    with pytest.raises(UsageError, match="must be eventbridge or"):
        replace(FLEETS["plain"], notify=(target,))


def test_a_ring_that_admits_hosts_by_their_role_needs_no_stored_key():
    fleet = replace(FLEETS["plain"], fingerprint="0123456789abcdef" * 2, depot_token="aws-sts")
    assert "/ring-key" in str(build_host_statements(load_permissions(), FLEETS["plain"]))
    assert "/ring-key" not in str(build_host_statements(load_permissions(), fleet))
    script = render_host_script(fleet)
    assert "--ring-key" not in script
    assert script.endswith(
        "-- --ring-fingerprint 0123456789abcdef0123456789abcdef --join-with aws-sts"
        " --report-releases --aws-identity\n"
    )
    assert "--token aws-sts" in script


def test_role_is_limited_to_the_existing_target_group_and_log_group():
    """Neither resource has the ring's tag or name, so the policy must list them explicitly."""

    def get_scope(name, action):
        (match,) = (
            statement
            for statement in build_host_statements(load_permissions(), FLEETS[name])
            if action in statement["Action"]
        )
        return match["Resource"], match.get("Condition")

    assert get_scope("existing-target-group", "elasticloadbalancing:RegisterTargets") == (
        TARGETS,
        None,
    )
    assert "log-group:shop/hosts:*'" in str(get_scope("existing-listener", "logs:PutLogEvents"))
    assert render_host_script(FLEETS["existing-listener"]).endswith(" --cloudwatch shop/hosts\n")
    assert not get_resources(FLEETS["existing-listener"], "Logs::LogGroup")


def test_an_existing_listener_sends_requests_to_a_new_target_group():
    fleet = FLEETS["existing-listener"]
    assert not get_resources(fleet, "ElasticLoadBalancingV2::LoadBalancer")
    (rule,) = get_resources(fleet, "ElasticLoadBalancingV2::ListenerRule").values()
    assert rule["Actions"] == [{"Type": "forward", "TargetGroupArn": {"Ref": "Targets"}}]
    assert not get_resources(FLEETS["existing-target-group"], "ElasticLoadBalancingV2::TargetGroup")
    assert FLEETS["existing-target-group"].load_balancer == f"aws-target-group:{TARGETS},port=8080"


def test_permission_without_a_known_scope_raises_an_error():
    with pytest.raises(KeyError, match="dynamodb"):
        build_host_statements({"x": {"dynamodb:PutItem": "no feature needs it"}}, FLEETS["plain"])


def test_stateless_depot_can_access_only_its_own_storage():
    """No other host may access that storage."""
    fleet = replace(FLEETS["depot-without-state"], session_manager=False)
    statements = get_resources(fleet, "IAM::Policy")["DepotPolicy"]["PolicyDocument"]["Statement"]
    volume_actions = {
        "cloudformation:ListStackResources",
        "ec2:DescribeVolumes",
        "ec2:DescribeInstances",
        "ec2:AttachVolume",
    }
    assert {action for entry in statements for action in entry["Action"]} == load_permissions()[
        "depot"
    ].keys() - volume_actions
    # The bucket, its objects, the database password, the secrets key (read and create), and the
    # stack (for signals).
    assert [entry["Resource"] for entry in statements] == [
        {"Fn::GetAtt": ["DepotBucket", "Arn"]},
        {"Fn::Sub": "${DepotBucket.Arn}/*"},
        {"Fn::GetAtt": ["Database", "MasterUserSecret.SecretArn"]},
        *[
            {
                "Fn::Sub": (
                    "arn:${AWS::Partition}:ssm:${AWS::Region}:${AWS::AccountId}:parameter/"
                    "stead-depot/prod/secrets-key"
                )
            }
        ]
        * 2,
        {"Fn::Sub": "${AWS::StackId}"},
    ]
    assert "DepotBucket" not in str(get_resources(fleet, "IAM::Policy")["HostPolicy"])
    from_balancer = ("DepotGroup", "tcp", 9636, "DepotBalancerGroup")
    assert {
        from_balancer,
        ("DepotBalancerGroup", "tcp", 9636, "HostGroup"),
        ("DatabaseGroup", "tcp", 5432, "DepotGroup"),
    } <= list_ingress_rules(fleet)
    associated = {
        entry["SubnetId"]["Ref"]
        for entry in get_resources(fleet, "EC2::SubnetRouteTableAssociation").values()
    }
    private = {
        entry["Ref"]
        for entry in get_resources(fleet, "RDS::DBSubnetGroup")["DatabaseSubnets"]["SubnetIds"]
    }
    assert len(private) == 2
    assert not private & associated  # The database subnets have no route to the internet.


def test_depot_unit_contains_the_storage_locations(tmp_path):
    """The script edits the unit with sed. The unit must not contain a password."""
    script = (
        render_depot_script(FLEETS["depot-without-state"])
        .partition("stead-depot: /var/lib/stead-depot\n")[2]
        .partition("systemctl")[0]
    )
    (tmp_path / "bin").mkdir()
    stead = tmp_path / "bin" / "stead"
    stead.write_text("#!/bin/sh\necho 'ExecStart=stead depot serve --listen 127.0.0.1:9636'\n")
    stead.chmod(0o755)
    script = script.replace("/opt/stead", str(tmp_path)).replace(
        "/etc/systemd/system", str(tmp_path)
    )
    subprocess.run(["sh", "-eu", "-c", re.sub(r"\$\{([\w.:]+)\}", r"<\1>", script)], check=True)
    assert (tmp_path / "stead-depot.service").read_text() == (
        "ExecStart=stead depot serve --listen 0.0.0.0:9636"
        " --blobs s3://<DepotBucket>?region=<AWS::Region>&credentials=instance --direct-downloads"
        f" --catalog postgresql://stead@<Database.Endpoint.Address>/stead?sslmode=verify-full&sslrootcert={tmp_path}/rds.pem"
        "&secret=aws-sm:<Database.MasterUserSecret.SecretArn>\n"
    )


@pytest.mark.parametrize(
    ("partition", "domain_suffix"),
    [("aws", "amazonaws.com"), ("aws-cn", "amazonaws.com.cn"), ("aws-us-gov", "amazonaws.com")],
)
def test_depot_downloads_the_rds_ca_bundle_of_its_partition(tmp_path, partition, domain_suffix):
    """A stub prints the download command instead of running it."""
    script = render_depot_script(FLEETS["depot-without-state"])
    part = "case" + script.partition("\ncase")[2].partition("id stead-depot")[0].replace(
        "${AWS::Partition}", partition
    )
    result = subprocess.run(
        ["sh", "-eu", "-c", f'retry() {{ echo "$@"; }}\n{part}'],
        check=True,
        capture_output=True,
        text=True,
    )
    *_, file, address = result.stdout.split()
    assert file == "/opt/stead/rds.pem"
    assert address.startswith("https://")
    assert address.endswith(f"{domain_suffix}/global/global-bundle.pem")
    assert "/opt/stead/rds.pem" in script.partition("--catalog")[2]


@pytest.mark.parametrize(("arm", "x86"), [("m7gd.large", "m6i.large"), ("a1.large", "g5.xlarge")])
def test_a_role_needs_an_instance_type_of_the_architecture(arm, x86):
    def with_type(name):
        return replace(
            FLEETS["graviton-tls"],
            roles=(
                AwsRole(name="web", account="123456789012", iam_role="web", instance_type=name),
            ),
        )

    assert with_type(arm).list_groups()[0].instance_type == arm
    with pytest.raises(UsageError):
        with_type(x86)


def test_architecture_selects_image_and_instance_type():
    parameters = build_fleet_template(FLEETS["graviton-tls"], load_permissions())["Parameters"]
    assert parameters["Image"]["Default"].endswith("/current/arm64/hvm/ebs-gp3/ami-id")
    assert parameters["InstanceType"]["Default"] == "t4g.small"


@pytest.mark.parametrize("name", FLEETS)
def test_scripts_have_valid_shell_syntax(name):
    for script in (
        render_host_script(FLEETS[name]),
        render_depot_user_data(FLEETS[name]).partition("content: |\n")[2].partition("runcmd")[0],
    ):
        result = subprocess.run(
            ["sh", "-n"], input=script, text=True, capture_output=True, check=False
        )
        assert (result.returncode, result.stderr) == (0, "")


def test_https_is_open_before_http_redirects_to_it():
    assert (
        build_fleet_template(FLEETS["graviton-tls"], load_permissions())["Resources"]["Listener"][
            "DependsOn"
        ]
        == "SecureListener"
    )


def test_placeholders_in_the_host_file_are_escaped():
    """CloudFormation replaces ${…} in user data."""
    text = render_host_user_data(FLEETS["depot"])
    assert "${!NAME}, 'hello'" in text
    assert "http://${DepotRecord}:9636" in text


def test_output_is_deterministic():
    fleet = FLEETS["depot"]
    assert render_yaml(build_fleet_template(fleet, load_permissions())) == render_yaml(
        build_fleet_template(replace(fleet), load_permissions())
    )


def test_oversized_user_data_is_rejected():
    with pytest.raises(LimitError, match="EC2 accepts at most 16384"):
        render_host_user_data(Fleet(wheel=WHEEL, host_file="# a comment\n" * 2000))


TARGETS = f"{ELB_ARN_PREFIX}:targetgroup/shop/73e2d6bc24d8a067"


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"ring": "a b"}, "must be at most 26 letters"),
        ({"wheel": "stead.whl"}, "neither https"),
        ({"wheel": "https://example.org/$(id).whl"}, "neither https"),
        ({"vpc": "vpc-1"}, "must be used together with --subnet"),
        ({"vpc": "vpc-1", "subnets": ("subnet-1",)}, "requires two"),
        ({"depot_image": "ami-1", "depot_url": "https://x"}, "remove one of the two options"),
        ({"certificate": "arn:x", "port": 0}, "load balancer"),
        ({"certificate": "example.org"}, "acm list-certificates"),
        ({"depot_bucket": True}, "--depot AMI"),
        ({"depot_database": True, "depot_image": "ami-1"}, "requires --depot-bucket"),
        (
            {
                "depot_database": True,
                "depot_bucket": True,
                "depot_image": "ami-1",
                "port": 0,
                "vpc": "vpc-1",
                "subnets": ("subnet-1",),
            },
            "a database requires two",
        ),
        ({"health_path": "health"}, "must start with /"),
        ({"ssh": "me"}, "not an IPv4 CIDR range"),
        ({"more_endpoints": ("sts",)}, "requires --vpc-endpoints"),
        ({"dns_zone": "example.org"}, "list-hosted-zones"),
        ({"dns_namespace": True}, "get-namespace"),
        ({"fingerprint": "x"}, "join-rules show"),
        ({"depot_url": "https://example.org/;id"}, "shell metacharacter"),
        ({"more_endpoints": ("sts",)}, "--vpc-endpoints"),
        ({"vpc_endpoints": True, "wheel": "s3://acme-stead/stead.whl"}, "package index"),
        (
            {
                "vpc_endpoints": True,
                "wheel": "",
                "archive": "https://example.org/x",
                "archive_sha256": SHA256,
            },
            "s3://BUCKET/KEY",
        ),
        ({**EXISTING_NETWORK, "vpc_endpoints": True}, "Hosts without internet access"),
        (
            {
                "vpc_endpoints": True,
                "wheel": "",
                "archive": ARCHIVE,
                "archive_sha256": SHA256,
                "dns_zone": "Z1",
            },
            "--nat-gateways 1",
        ),
        ({"existing_log_group": "shop"}, "--cloudwatch --log-group shop"),
        ({"existing_log_group": "a b", "cloudwatch": True}, "describe-log-groups"),
        ({"listener_hosts": ("www.example.org",)}, "--listener ARN"),
        ({"balancer_source": "sg-1"}, "--target-group ARN"),
        ({"existing_target_group": TARGETS}, "--vpc ID"),
        ({**EXISTING_NETWORK, "existing_target_group": TARGETS}, "requires --balancer-source"),
        (
            {**EXISTING_NETWORK, "existing_target_group": TARGETS, "port": 0},
            "cannot be used with --port 0",
        ),
        (
            {**EXISTING_NETWORK, "existing_target_group": TARGETS, "listener": "arn:x"},
            "omit --listener",
        ),
        ({**EXISTING_NETWORK, "existing_target_group": "shop"}, "describe-target-groups"),
        (
            {**EXISTING_NETWORK, "listener": f"{ELB_ARN_PREFIX}:listener/net/shop/1/2"},
            "Application Load Balancer",
        ),
        (
            {
                **EXISTING_NETWORK,
                "existing_target_group": TARGETS,
                "balancer_source": "sg-1",
                "certificate": "arn:x",
            },
            "add-listener-certificates",
        ),
        (
            {
                **EXISTING_NETWORK,
                "existing_target_group": TARGETS,
                "balancer_source": "sg-1",
                "health_path": "/x",
            },
            "modify-target-group",
        ),
    ],
)
def test_invalid_options_are_rejected(options, message):
    with pytest.raises(UsageError) as caught:
        Fleet(**{"wheel": WHEEL, **options})
    assert message in f"{caught.value} {caught.value.next}"


@pytest.mark.parametrize(
    "text",
    [
        "yes",
        "2012-10-17",
        "0700",
        "a: b",
        "- a",
        "a #b",
        "",
        " a",
        "a ",
        "a\nb",
        "a\n\n",
        "a \nb\n",
        "é",
        "\t",
    ],
)
def test_ambiguous_yaml_strings_are_quoted(text):
    assert render_yaml({"key": text}) == f"key: {json.dumps(text, ensure_ascii=False)}\n"


def test_yaml_uses_block_style_and_short_intrinsic_functions():
    data = {
        "a": {"b": [{"c": 1, "d": "x y"}, []]},
        "e": "one\n\n  two\n",
        "f": {"Ref": "A"},
        "g": {"Fn::GetAtt": ["A", "B"]},
        "h": True,
    }
    assert render_yaml(data) == (
        "a:\n  b:\n  - c: 1\n    d: x y\n  - []\ne: |\n  one\n\n    two\nf: !Ref A\n"
        "g: !GetAtt A.B\nh: true\n"
    )
