"""Test that a new EC2 host can read a service group's secrets only if its IAM role matches."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from hart.root import Root
from steadlib.clouds.aws.client import Aws
from tests.support.aws.fake_aws import ACCOUNT, AwsProxy
from tests.support.ports import free_port
from tests.support.ring.secret_hosts import get_member_id, stead
from tests.support.supervisor.real_supervisor import install_package, run_supervisor
from tests.support.supervisor.secret_service import FILES, WEB, read_rendered_password

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
RULES = f'[[host]]\naccount = "{ACCOUNT}"\nrole = "stead-web"\ntags = {{ ring = "prod" }}\n'


def start_instance(role: str) -> tuple[str, dict[str, str]]:
    """Launch an instance, and return its ID and role credentials."""

    async def main() -> tuple[str, dict[str, str]]:
        aws = Aws()
        tags = [{"ResourceType": "instance", "Tags": [{"Key": "ring", "Value": "prod"}]}]
        try:
            response = await aws.call(
                "ec2",
                "RunInstances",
                ImageId="ami-12c6146b",
                MinCount=1,
                MaxCount=1,
                TagSpecifications=tags,
            )
            name = str(response["Instances"][0]["InstanceId"])
            arn = f"arn:aws:iam::{ACCOUNT}:role/{role}"
            keys = (await aws.call("sts", "AssumeRole", RoleArn=arn, RoleSessionName=name))[
                "Credentials"
            ]
        finally:
            await aws.close()
        variables = {
            "AWS_ACCESS_KEY_ID": "AccessKeyId",
            "AWS_SECRET_ACCESS_KEY": "SecretAccessKey",
            "AWS_SESSION_TOKEN": "SessionToken",
        }
        return name, {variable: keys[key] for variable, key in variables.items()}

    return asyncio.run(main())


def test_a_new_host_gets_the_secrets_by_its_role(aws: AwsProxy, tmp_path: Path) -> None:
    roots = [Root(tmp_path / name) for name in ("old", "new", "other")]
    for root in roots:
        install_package(root, WEB, files=FILES)
    (tmp_path / "rules.toml").write_text(RULES)
    port = free_port()
    common = ["--http-disable", "--network=local"]
    join_options = [
        f"--peer=127.0.0.1:{port}",
        "--listen-gossip=127.0.0.1:0",
        "--aws-identity",
        *common,
    ]
    with run_supervisor(roots[0], f"--listen-gossip=127.0.0.1:{port}", *common) as old:
        old.load("t/web")
        stead(
            old,
            "config",
            "apply",
            "--secret",
            "web.default",
            "password",
            "--for",
            get_member_id(old),
            given="first-value",
        )
        output = stead(
            old, "config", "secret-readers", "web.default", "--rules", str(tmp_path / "rules.toml")
        )
        assert 'role = "stead-web"' in output
        (name, web_credentials), (_, db_credentials) = (
            start_instance("stead-web"),
            start_instance("stead-db"),
        )
        with (
            run_supervisor(roots[1], *join_options, env=web_credentials) as new,
            run_supervisor(roots[2], *join_options, env=db_credentials) as other,
        ):
            for host in (new, other):
                host.load("t/web", wait_s=0)
            new.until_state("web", "ready")
            assert read_rendered_password(new.root) == "first-value"
            old.until(
                "the host with the wrong role is rejected",
                lambda: "the role is stead-db, not stead-web" in old.log(),
            )
            assert (
                f"access to the group's secrets: {name} of account {ACCOUNT} with role stead-web"
                in old.log()
            )
            assert "is not encrypted for this host" in other.service_status("web")["because"]
            # The rejected host cannot grant itself access by changing the rules.
            error_output = stead(
                other,
                "config",
                "secret-readers",
                "web.default",
                "--rules",
                str(tmp_path / "rules.toml"),
                code=8,  # Permission denied.
            )
            assert "can only be set from a host that can read the secrets" in error_output
