"""Test that an EC2 host installs a private package by authenticating with its IAM role.

Both the CLI and the supervisor must do so without writing a token to disk.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.aws.fake_aws import ACCOUNT, AwsProxy
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
TOKEN = re.compile(rb"stead_[a-z2-7]{20}")
INSTANCE = "i-0123456789abcdef0"


def test_private_package_is_installed_with_the_instance_role(
    aws: AwsProxy, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with depot(tmp_path) as server:
        server.publish("t/web/1.0/20260101000000")
        server.stead("pkg", "visibility", "t/web", "private")
        role_options = [
            "--data",
            str(tmp_path / "data"),
            "--account=hosts",
            "--origin=t",
            "--region=eu-west-1",
            f"--url={server.url}",
        ]
        output = server.stead(
            "depot",
            "aws-role",
            "add",
            f"arn:aws:iam::{ACCOUNT}:role/stead-*",
            *role_options,
            "--json",
        )
        assert json.loads(output)["account"] == "hosts"
        for name, value in aws.role("stead-host", INSTANCE).items():
            monkeypatch.setenv(name, value)
        host = Root(tmp_path / "host")
        server.install_key_in(host)
        base_env = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        anonymous_env = base_env | {"STEAD_ROOT": str(host.path), "STEAD_DEPOT_URL": server.url}
        refused = forked.stead("pkg", "install", "t/web", env=anonymous_env)
        # To an anonymous client, a private package is "not found" (exit code 5).
        assert refused.returncode == 5, refused.stderr
        role_env = anonymous_env | {"STEAD_TOKEN": "aws-sts"}
        result = forked.stead("pkg", "install", "t/web", env=role_env, timeout_s=300)
        assert result.returncode == 0, result.stderr
        second = Root(tmp_path / "second")
        server.install_key_in(second)
        with run_supervisor(second, env=role_env | {"STEAD_ROOT": str(second.path)}) as supervisor:
            supervisor.load("t/web", wait_s=300)
            supervisor.until_state("web", "ready")
        # The depot issued one read-only token to the CLI and one to the supervisor.
        token_list = server.stead(
            "depot", "token", "list", "--data", str(tmp_path / "data"), "--json"
        )
        assert [
            token["scopes"] for token in json.loads(token_list) if token["account"] == "hosts"
        ] == [["read"]] * 2
        files = [path for root in (host, second) for path in root.path.rglob("*") if path.is_file()]
        assert files
        assert not [path for path in files if TOKEN.search(path.read_bytes())]
