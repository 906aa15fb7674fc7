"""Test that a service gets only its own IAM role, using stock boto3 while moto enforces IAM."""

from __future__ import annotations

import json
import os
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from hart.runtime.private_view import find_view_obstacle
from steadlib.errors import DeniedError
from steadlib.linux.service_user import list_service_users
from tests.support import forked
from tests.support.aws.fake_aws import AwsProxy, MetadataService
from tests.support.aws.service_role import (
    APPLICATION,
    SLEEPER,
    assert_has_only_own_role,
    copy_boto3,
    get_role_arn,
    host_env,
)
from tests.support.supervisor.real_supervisor import install_package, run_supervisor

__all__ = ["host_env"]  # Fixtures.

PYTHON = "/usr/bin/python3"  # Unlike the interpreter of the tests, every user can run it.
pytestmark = [
    pytest.mark.slow,
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path(PYTHON).exists(), reason="requires root and a system Python"
    ),
]

# The users are real, so their names must not collide with those of another test process.
WEB, OTHER = (f"{name}{os.getpid()}" for name in ("web", "other"))


@pytest.fixture
def root(tmp_path: Path) -> Iterator[Root]:
    if obstacle := find_view_obstacle():
        pytest.skip(obstacle)
    root = Root(tmp_path / "root")
    yield root
    for user in list_service_users(root.path / "svc"):
        subprocess.run(["userdel", user], check=True)


def test_a_service_gets_only_its_own_role(
    root: Root, aws: AwsProxy, imds: MetadataService, host_env: dict[str, str]
) -> None:
    install_package(root, f"t/{OTHER}/1.0/20260101000000", files=SLEEPER)
    web = install_package(
        root, f"t/{WEB}/1.0/20260101000000", files={**SLEEPER, "app.py": APPLICATION}
    )
    copy_boto3(root.package(web))
    other_credentials = root.service(OTHER) / "aws-role" / "credentials.json"
    result_file = root.service(WEB) / "data" / "result"
    with run_supervisor(root, env=host_env) as host:
        # The endpoints keep the application's SDK on loopback. The application tries to use the
        # other service's role and credentials file, and to read the host's credentials from the
        # environment of Stead's parent process.
        command = (
            f"env AWS_ENDPOINT_URL={aws.url} AWS_EC2_METADATA_SERVICE_ENDPOINT={imds.url} {PYTHON} "
            f"{root.package(web)}/app.py {get_role_arn('other')} {other_credentials} "
            f"/proc/{host.process.pid}/environ"
        )
        run_hook = f"#!/bin/sh\n{command} > {result_file}\nexec sleep 1000\n"
        (root.package(web) / "hooks" / "run").write_text(run_hook)
        host.load(f"t/{OTHER}", isolate=True, aws_role=get_role_arn("other"))
        pid = host.load(f"t/{WEB}", isolate=True, aws_role=get_role_arn("web"))["pid"]
        host.until("the application has finished", result_file.read_text)
        result = json.loads(result_file.read_text())
        assert_has_only_own_role(result, WEB)
        assert (imds.request_counts, imds.tokens) == ({}, {})
        # The file permissions also keep out services that are not isolated.
        assert stat.S_IMODE(other_credentials.stat().st_mode) == 0o640
        assert (other_credentials.owner(), other_credentials.group()) == ("root", f"hab-{OTHER}")

        # A role that the host may not assume is rejected.
        with pytest.raises(DeniedError):
            host.load(f"t/{WEB}", force=True, aws_role=get_role_arn("foreign"))
        # After a supervisor restart, `svc exec` has the same access as the service.
        host.kill_supervisor()
        assert host.until_state(WEB, "ready")["pid"] == pid
        exec_result = forked.stead(
            "svc", "exec", f"--root={root.path}", "--plain", WEB, *command.split()
        )
        assert json.loads(exec_result.stdout) == result
    assert host.process.returncode == 0
