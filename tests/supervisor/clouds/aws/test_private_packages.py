"""A host on EC2 installs a private package, by a command and by its supervisor, and has no token on
its disk.
"""

from __future__ import annotations

import json
import os
import re
from pathlib import Path

import pytest

from hart.root import Root
from tests.support import forked
from tests.support.aws.fake_aws import ACCOUNT, Front
from tests.support.supervisor.real_depot import depot
from tests.support.supervisor.real_supervisor import supervised

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
TOKEN = re.compile(rb"stead_[a-z2-7]{20}")
INSTANCE = "i-0123456789abcdef0"


def test_a_private_package_by_the_role_of_the_instance(
    aws: Front, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    with depot(tmp_path) as there:
        there.publish("t/web/1.0/20260101000000")
        there.stead("pkg", "visibility", "t/web", "private")
        allow = [
            "--data",
            str(tmp_path / "data"),
            "--account=hosts",
            "--origin=t",
            "--region=eu-west-1",
            f"--url={there.url}",
        ]
        made = there.stead(
            "depot", "aws-role", "add", f"arn:aws:iam::{ACCOUNT}:role/stead-*", *allow, "--json"
        )
        assert json.loads(made)["account"] == "hosts"
        for name, value in aws.role("stead-host", INSTANCE).items():
            monkeypatch.setenv(name, value)
        host = Root(tmp_path / "host")
        there.trusted_by(host)
        clean = {
            name: value
            for name, value in os.environ.items()
            if not name.startswith(("STEAD_", "HAB_"))
        }
        anonymous = clean | {"STEAD_ROOT": str(host.path), "STEAD_DEPOT_URL": there.url}
        refused = forked.stead("pkg", "install", "t/web", env=anonymous)
        assert refused.returncode == 5, refused.stderr
        by_role = anonymous | {"STEAD_TOKEN": "aws-sts"}
        done = forked.stead("pkg", "install", "t/web", env=by_role, timeout_s=300)
        assert done.returncode == 0, done.stderr
        second = Root(tmp_path / "second")
        there.trusted_by(second)
        with supervised(second, env=by_role | {"STEAD_ROOT": str(second.path)}) as supervisor:
            supervisor.load("t/web", wait_s=300)
            supervisor.until_state("web", "ready")
        listed = there.stead("depot", "token", "list", "--data", str(tmp_path / "data"), "--json")
        assert [each["scopes"] for each in json.loads(listed) if each["account"] == "hosts"] == [
            ["read"]
        ] * 2
        files = [path for root in (host, second) for path in root.path.rglob("*") if path.is_file()]
        assert files
        assert not [path for path in files if TOKEN.search(path.read_bytes())]
