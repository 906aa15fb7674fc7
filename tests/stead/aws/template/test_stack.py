"""The template: only the needed ports and permissions, no secrets, the same text for the same
options.
"""

import json
import re
import subprocess
from dataclasses import replace

import pytest

from stead.aws.template.depot_user_data import render_depot_script, render_depot_user_data
from stead.aws.template.endpoints import list_required_services
from stead.aws.template.fleet import Fleet
from stead.aws.template.roles import READ_ACTIONS, UNSCOPED_ACTIONS, build_host_statements
from stead.aws.template.stack import build_fleet_template
from stead.aws.template.user_data import (
    render_host_script,
    render_host_user_data,
    render_install_script,
)
from stead.aws.template.yaml_text import render_yaml
from steadlib.errors import LimitError, UsageError
from supervisor.clouds.aws.permissions import OPTIONAL_FEATURES, load_permissions
from tests.support.aws.fleets import ARCHIVE, BALANCING, EXISTING, FLEETS, SHA256, WHEEL


def resources(fleet, kind):
    return {
        name: each["Properties"]
        for name, each in build_fleet_template(fleet, load_permissions())["Resources"].items()
        if each["Type"] == f"AWS::{kind}"
    }


def opened(fleet):
    """(group, protocol, port, source) of everything that may come in."""
    found = set()
    for name, each in resources(fleet, "EC2::SecurityGroup").items():
        found |= {(name, *facts(rule)) for rule in each.get("SecurityGroupIngress", [])}
    return found | {
        (each["GroupId"]["Fn::GetAtt"][0], *facts(each))
        for each in resources(fleet, "EC2::SecurityGroupIngress").values()
    }


def facts(rule):
    assert rule["FromPort"] == rule["ToPort"]
    source = rule.get("CidrIp") or rule["SourceSecurityGroupId"]
    return (
        rule["IpProtocol"],
        rule["FromPort"],
        source if isinstance(source, str) else source["Fn::GetAtt"][0],
    )


RING = {("HostGroup", "tcp", 9638, "HostGroup"), ("HostGroup", "udp", 9638, "HostGroup")}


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
        # EC2 refuses it without /32
        (
            Fleet(wheel=WHEEL, port=0, ssh="203.0.113.7"),
            {("HostGroup", "tcp", 22, "203.0.113.7/32")},
        ),
    ],
)
def test_only_the_needed_ports_are_open(fleet, ports):
    assert opened(fleet) == RING | ports


@pytest.mark.parametrize("name", FLEETS)
def test_every_host_requires_the_second_version_of_the_metadata_service(name):
    """Also the depot's: its launch template has nothing else."""
    for each in resources(FLEETS[name], "EC2::LaunchTemplate").values():
        options = each["LaunchTemplateData"]["MetadataOptions"]
        assert (options["HttpTokens"], options["HttpPutResponseHopLimit"]) == ("required", 1)
    for each in resources(FLEETS[name], "EC2::Instance").values():
        assert each["LaunchTemplate"]


def test_the_load_balancer_does_not_replace_hosts():
    """Its health check would replace every host that runs a bad release."""
    (group,) = resources(FLEETS["plain"], "AutoScaling::AutoScalingGroup").values()
    assert group["HealthCheckType"] == "EC2"


def test_every_permission_is_in_the_role_and_limited_to_the_ring():
    """AWS has no limits for calls that describe or list; all others have a resource or a condition
    with the ring's name.
    """
    given = build_host_statements(
        load_permissions(),
        replace(
            FLEETS["all-options-of-hosts"],
            dns_zone="Z0123456789ABCDEFGHIJ",
            dns_namespace=True,
            service_roles={"web": ()},
        ),
    )
    wanted = [
        action
        for feature, actions in load_permissions().items()
        if feature not in OPTIONAL_FEATURES
        for action in actions
    ]
    assert sorted(action for each in given for action in each["Action"]) == sorted(wanted)
    for each in given:
        if not all(
            READ_ACTIONS.fullmatch(action) or action in UNSCOPED_ACTIONS
            for action in each["Action"]
        ):
            assert each["Resource"] != "*" or each["Condition"], each


def test_permissions_of_parts_that_the_fleet_does_not_have_are_left_out():
    given = {
        action
        for each in build_host_statements(load_permissions(), FLEETS["existing-network"])
        for action in each["Action"]
    }
    assert not {action.partition(":")[0] for action in given} & {
        "elasticloadbalancing",
        "route53",
        "servicediscovery",
    }


def test_a_permission_that_only_an_option_needs_comes_with_it():
    """A host without the option could do more than it must."""

    def given(name):
        return {
            action
            for each in build_host_statements(load_permissions(), FLEETS[name])
            for action in each["Action"]
        }

    with_options = {
        "sts:AssumeRole",
        "logs:PutLogEvents",
        "logs:CreateLogStream",
        "events:PutEvents",
    }
    assert given("all-options-of-hosts") - given("plain") == with_options
    found = build_host_statements(load_permissions(), FLEETS["all-options-of-hosts"])
    assert {str(each["Resource"]) for each in found if "sts:AssumeRole" in each["Action"]} == {
        "['arn:aws:iam::210987654321:role/members']"
    }


def test_hosts_are_in_three_zones():
    """Of three electors in two zones, the loss of one zone could take two."""
    (group,) = resources(FLEETS["plain"], "AutoScaling::AutoScalingGroup").values()
    zones = {
        each["AvailabilityZone"]["Fn::Select"][0]
        for each in resources(FLEETS["plain"], "EC2::Subnet").values()
    }
    assert (len(group["VPCZoneIdentifier"]), zones) == (3, {0, 1, 2})


def test_private_hosts_are_not_reached_from_the_internet():
    """Each zone has a way out, those without a gateway through the last one."""
    fleet = FLEETS["private"]
    (group,) = resources(fleet, "AutoScaling::AutoScalingGroup").values()
    hosts = [each["Ref"] for each in group["VPCZoneIdentifier"]]
    assert hosts == ["HostSubnetA", "HostSubnetB", "HostSubnetC"]
    assert not any(
        resources(fleet, "EC2::Subnet")[name].get("MapPublicIpOnLaunch") for name in hosts
    )
    ways = {
        name: each["NatGatewayId"]["Ref"]
        for name, each in resources(fleet, "EC2::Route").items()
        if "NatGatewayId" in each
    }
    assert ways == {
        "HostSubnetAWay": "SubnetANat",
        "HostSubnetBWay": "SubnetBNat",
        "HostSubnetCWay": "SubnetBNat",
    }
    # S3 costs nothing there
    assert len(resources(fleet, "EC2::VPCEndpoint")["BucketEndpoint"]["RouteTableIds"]) == 4
    balancer = resources(fleet, "ElasticLoadBalancingV2::LoadBalancer")["Balancer"]
    assert [each["Ref"] for each in balancer["Subnets"]] == ["SubnetA", "SubnetB", "SubnetC"]


def test_hosts_without_a_way_to_the_internet_reach_what_their_options_use():
    """The names of AWS's services lead all hosts of the network to the endpoints, also the
    depot.
    """
    fleet = FLEETS["endpoints"]
    assert not [each for each in resources(fleet, "EC2::Route").values() if "NatGatewayId" in each]
    found = resources(fleet, "EC2::VPCEndpoint")
    names = {each["ServiceName"]["Fn::Sub"].rpartition(".")[2]: each for each in found.values()}
    assert names.keys() == {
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
    assert [each["Ref"] for each in names["s3"]["RouteTableIds"]] == [
        "Routes",
        "HostSubnetATable",
        "HostSubnetBTable",
        "HostSubnetCTable",
    ]
    assert ("EndpointGroup", "tcp", 443, "10.64.0.0/16") in opened(fleet)
    assert found.keys() - {"BucketEndpoint"} <= set(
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
    """Except for what operators can ask for later: alarms and secrets."""
    fleet = replace(FLEETS["endpoints"], more_endpoints=(), session_manager=False, **options)
    given = {
        action.partition(":")[0]
        for each in build_host_statements(load_permissions(), fleet)
        if not each["Sid"].startswith(("Secrets", "RingSnapshot"))  # S3 has a gateway endpoint.
        for action in each["Action"]
    }
    # AWS answers GetCallerIdentity without a permission
    free = {"sts"} if fleet.fingerprint else set()
    assert set(list_required_services(fleet)) == given - {"cloudwatch", "secretsmanager"} | free


def test_the_number_of_hosts_is_fixed_unless_the_group_scales():
    """A limit that nothing uses only lets a mistake start more hosts."""
    fixed, scaled = (
        resources(FLEETS[name], "AutoScaling::AutoScalingGroup")["HostScaling"]
        for name in ("plain", "all-options-of-hosts")
    )
    assert fixed["MaxSize"] == {"Fn::If": ["FixedNumber", {"Ref": "Hosts"}, {"Ref": "MaxHosts"}]}
    assert scaled["MaxInstanceLifetime"] == 14 * 86_400
    most = [
        build_fleet_template(FLEETS[name], load_permissions())["Parameters"]["MaxHosts"]["Default"]
        for name in ("plain", "all-options-of-hosts")
    ]
    assert most == [0, 6]


def test_hosts_send_what_the_options_say():
    assert render_host_script(FLEETS["all-options-of-hosts"]).endswith(
        " --cloudwatch /stead/prod --notify eventbridge --notify eventbridge:ops\n"
    )


def test_hosts_may_send_events_to_the_named_buses_only():
    found = build_host_statements(load_permissions(), FLEETS["all-options-of-hosts"])
    (buses,) = (str(each["Resource"]) for each in found if "events:PutEvents" in each["Action"])
    assert "event-bus/default'" in buses
    assert "event-bus/ops'" in buses


@pytest.mark.parametrize(
    "target", ["https://example.org/hook", "exec:/bin/mail", "eventbridge:a b", "ops"]
)
def test_events_that_need_a_secret_are_refused_here(target):
    """Each host would refuse to start its supervisor."""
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
        " --aws-identity\n"
    )
    assert "--token aws-sts" in script


def test_hosts_use_an_existing_target_group_and_log_group_alone():
    """Neither has the ring's tag or name, so both are in the role by name."""

    def given(name, action):
        (found,) = (
            each
            for each in build_host_statements(load_permissions(), FLEETS[name])
            if action in each["Action"]
        )
        return found["Resource"], found.get("Condition")

    assert given("existing-target-group", "elasticloadbalancing:RegisterTargets") == (TARGETS, None)
    assert "log-group:shop/hosts:*'" in str(given("existing-listener", "logs:PutLogEvents"))
    assert render_host_script(FLEETS["existing-listener"]).endswith(" --cloudwatch shop/hosts\n")
    assert not resources(FLEETS["existing-listener"], "Logs::LogGroup")


def test_an_existing_listener_sends_requests_to_a_new_target_group():
    fleet = FLEETS["existing-listener"]
    assert not resources(fleet, "ElasticLoadBalancingV2::LoadBalancer")
    (rule,) = resources(fleet, "ElasticLoadBalancingV2::ListenerRule").values()
    assert rule["Actions"] == [{"Type": "forward", "TargetGroupArn": {"Ref": "Targets"}}]
    assert not resources(FLEETS["existing-target-group"], "ElasticLoadBalancingV2::TargetGroup")
    assert FLEETS["existing-target-group"].load_balancer == f"aws-target-group:{TARGETS},port=8080"


def test_a_permission_without_a_known_scope_is_not_given():
    with pytest.raises(KeyError, match="dynamodb"):
        build_host_statements({"x": {"dynamodb:PutItem": "no feature needs it"}}, FLEETS["plain"])


def test_a_depot_without_state_reaches_its_own_storage_alone():
    """And only the depot reaches that."""
    fleet = replace(FLEETS["depot-without-state"], session_manager=False)
    found = resources(fleet, "IAM::Policy")["DepotPolicy"]["PolicyDocument"]["Statement"]
    for_volume = {
        "cloudformation:ListStackResources",
        "ec2:DescribeVolumes",
        "ec2:DescribeInstances",
        "ec2:AttachVolume",
    }
    assert {action for each in found for action in each["Action"]} == load_permissions()[
        "depot"
    ].keys() - for_volume
    assert [each["Resource"] for each in found] == [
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
    assert "DepotBucket" not in str(resources(fleet, "IAM::Policy")["HostPolicy"])
    from_balancer = ("DepotGroup", "tcp", 9636, "DepotBalancerGroup")
    assert {
        from_balancer,
        ("DepotBalancerGroup", "tcp", 9636, "HostGroup"),
        ("DatabaseGroup", "tcp", 5432, "DepotGroup"),
    } <= opened(fleet)
    associated = {
        each["SubnetId"]["Ref"]
        for each in resources(fleet, "EC2::SubnetRouteTableAssociation").values()
    }
    private = {
        each["Ref"]
        for each in resources(fleet, "RDS::DBSubnetGroup")["DatabaseSubnets"]["SubnetIds"]
    }
    assert len(private) == 2
    assert not private & associated  # the way to the internet


def test_the_depot_is_told_where_its_storage_is(tmp_path):
    """The unit is written by the script, with sed. No password is in it."""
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
    ("partition", "ends"),
    [("aws", "amazonaws.com"), ("aws-cn", "amazonaws.com.cn"), ("aws-us-gov", "amazonaws.com")],
)
def test_the_depot_gets_the_certificates_of_its_database(tmp_path, partition, ends):
    """With a stand-in for curl."""
    script = render_depot_script(FLEETS["depot-without-state"])
    part = "case" + script.partition("\ncase")[2].partition("id stead-depot")[0].replace(
        "${AWS::Partition}", partition
    )
    done = subprocess.run(
        ["sh", "-eu", "-c", f'retry() {{ echo "$@"; }}\n{part}'],
        check=True,
        capture_output=True,
        text=True,
    )
    *_, file, address = done.stdout.split()
    assert file == "/opt/stead/rds.pem"
    assert address.startswith("https://")
    assert address.endswith(f"{ends}/global/global-bundle.pem")
    assert "/opt/stead/rds.pem" in script.partition("--catalog")[2]


def test_the_architecture_chooses_image_and_size():
    found = build_fleet_template(FLEETS["graviton-tls"], load_permissions())["Parameters"]
    assert found["Image"]["Default"].endswith("/current/arm64/hvm/ebs-gp3/ami-id")
    assert found["InstanceType"]["Default"] == "t4g.small"


@pytest.mark.parametrize("name", FLEETS)
def test_scripts_are_shell(name):
    for script in (
        render_host_script(FLEETS[name]),
        render_depot_user_data(FLEETS[name]).partition("content: |\n")[2].partition("runcmd")[0],
    ):
        done = subprocess.run(
            ["sh", "-n"], input=script, text=True, capture_output=True, check=False
        )
        assert (done.returncode, done.stderr) == (0, "")


def test_the_installation_can_be_repeated(tmp_path):
    """With stand-ins for Python and pip: pip fails twice at first."""
    log = tmp_path / "log"
    script = (
        render_install_script(FLEETS["plain"])
        .replace("/opt/stead", str(tmp_path / "stead"))
        .replace("python3.11", str(tmp_path / "python"))
    )
    pip = f'#!/bin/sh\necho "pip $*" >> {log}\n[ $(wc -l < {log}) -gt 3 ]\n'
    (tmp_path / "python").write_text(
        f"#!/bin/sh\necho \"python $*\" >> {log}\nmkdir -p $3/bin\ncat > $3/bin/pip <<'END'\n"
        f"{pip}END\nchmod +x $3/bin/pip\n"
    )
    (tmp_path / "python").chmod(0o755)
    for _ in range(2):
        subprocess.run(["sh", "-c", f"sleep() {{ :; }}\n{script}"], check=True)
    made, *installed = log.read_text().splitlines()
    assert made == f"python -m venv {tmp_path / 'stead'}"
    assert installed == [f"pip install --quiet stead[aws] @ {WHEEL}"] * 4


def test_https_is_open_before_http_redirects_to_it():
    assert (
        build_fleet_template(FLEETS["graviton-tls"], load_permissions())["Resources"]["Listener"][
            "DependsOn"
        ]
        == "SecureListener"
    )


def test_a_host_file_is_not_changed():
    """CloudFormation replaces ${…} in user data."""
    text = render_host_user_data(FLEETS["depot"])
    assert "${!NAME}, 'hello'" in text
    assert "http://${DepotRecord}:9636" in text


def test_the_text_is_stable():
    fleet = FLEETS["depot"]
    assert render_yaml(build_fleet_template(fleet, load_permissions())) == render_yaml(
        build_fleet_template(replace(fleet), load_permissions())
    )


def test_user_data_has_a_limit():
    with pytest.raises(LimitError, match="EC2 accepts at most 16384"):
        render_host_user_data(Fleet(wheel=WHEEL, host_file="# a comment\n" * 2000))


TARGETS = f"{BALANCING}:targetgroup/shop/73e2d6bc24d8a067"


@pytest.mark.parametrize(
    ("wrong", "words"),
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
        ({**EXISTING, "vpc_endpoints": True}, "Hosts without internet access"),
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
        ({**EXISTING, "existing_target_group": TARGETS}, "requires --balancer-source"),
        ({**EXISTING, "existing_target_group": TARGETS, "port": 0}, "cannot be used with --port 0"),
        ({**EXISTING, "existing_target_group": TARGETS, "listener": "arn:x"}, "omit --listener"),
        ({**EXISTING, "existing_target_group": "shop"}, "describe-target-groups"),
        (
            {**EXISTING, "listener": f"{BALANCING}:listener/net/shop/1/2"},
            "Application Load Balancer",
        ),
        (
            {
                **EXISTING,
                "existing_target_group": TARGETS,
                "balancer_source": "sg-1",
                "certificate": "arn:x",
            },
            "add-listener-certificates",
        ),
        (
            {
                **EXISTING,
                "existing_target_group": TARGETS,
                "balancer_source": "sg-1",
                "health_path": "/x",
            },
            "modify-target-group",
        ),
    ],
)
def test_options_that_make_no_template(wrong, words):
    with pytest.raises(UsageError) as caught:
        Fleet(**{"wheel": WHEEL, **wrong})
    assert words in f"{caught.value} {caught.value.next}"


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
def test_text_that_yaml_could_take_for_something_else_is_quoted(text):
    assert render_yaml({"key": text}) == f"key: {json.dumps(text, ensure_ascii=False)}\n"


def test_yaml_is_for_people():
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
