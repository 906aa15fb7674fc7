"""Tests that a service in a QEMU guest can use only its own IAM role. moto simulates AWS."""

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from hart.root import Root
from tests.support.aws.fake_aws import AwsProxy, moto, serving
from tests.support.aws.fixtures import aws
from tests.support.aws.service_role import (
    APPLICATION,
    SLEEPER,
    assert_has_only_own_role,
    copy_boto3,
    get_role_arn,
    host_env,
)
from tests.support.machines.guest import Guest
from tests.support.machines.host_setup import SET_UP_HOST, STEAD
from tests.support.machines.image import Platform
from tests.support.supervisor.real_supervisor import install_package

__all__ = ["aws", "host_env"]
# The time limit excludes the fixtures, which may first have to compile a release.
pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400, func_only=True)]
RELEASE = "1.0/20260101000000"


@pytest.fixture
def aws_proxy(guest: Guest) -> Iterator[AwsProxy]:
    """Run moto in the guest's network namespace."""
    with moto() as port, serving((proxy := AwsProxy(port)).server):
        yield proxy


def pack_services(root: Root, dependency: str) -> bytes:
    """Return a tar archive with the installed packages t/web and t/other."""
    metafiles = {"BUILD_ROOT": "/hab\n", "DEPS": f"{dependency}\n", "TDEPS": f"{dependency}\n"}
    for name in ("web", "other"):
        files = {**SLEEPER, "app.py": APPLICATION}
        install_package(root, f"t/{name}/{RELEASE}", files=files, metafiles=metafiles)
    copy_boto3(root.path / "pkgs/t/web" / RELEASE)
    return subprocess.check_output(["tar", "-c", "--exclude=__pycache__", "pkgs/t"], cwd=root.path)


@pytest.mark.parametrize("platform", [Platform(12, "x86_64")], ids=str, indirect=True)
def test_a_service_gets_only_its_own_role(
    guest: Guest, archive: Path, aws: AwsProxy, host_env: dict[str, str], tmp_path: Path
) -> None:
    guest.preinstall(archive)
    guest.boot()
    bundle = guest.run("cat /hab/pkgs/stead/stead/*/*/IDENT")  # It has the guest's only Python.
    guest.run("tar -xC /hab", stdin=pack_services(Root(tmp_path / "root"), bundle))
    # Give the supervisor the host's credentials, and load two services with separate roles.
    variables = host_env | {"AWS_ENDPOINT_URL": aws.url, "AWS_REGION": "eu-west-1"}
    drop_in = "".join(f"Environment={name}={value}\n" for name, value in variables.items())
    guest.run(
        "cd /etc/systemd/system; mkdir stead.service.d; cat > stead.service.d/aws.conf",
        stdin=f"[Service]\n{drop_in}".encode(),
    )
    guest.run(SET_UP_HOST)
    port = aws.server.server_port
    for name in ("web", "other"):
        options = f"--isolate --aws-role {get_role_arn(name)} --wait 300"
        guest.run(f"{STEAD} svc load t/{name} {options}", server_port=port)

    # These files hold the other service's and the host's credentials. The holder is Stead's main
    # process. Root can read both files, but the web service must not.
    holder = guest.run("systemctl show --value --property MainPID stead")
    secrets = f"/hab/svc/other/aws-role/credentials.json /proc/{holder}/environ"
    assert guest.run(f"grep -li secret {secrets}").split() == secrets.split()
    (service,) = json.loads(guest.run(f"{STEAD} svc status web --json"))
    environment = guest.run(f"tr '\\0' '\\n' < /proc/{service['pid']}/environ")
    assert "AWS_CONFIG_FILE=" in environment
    assert host_env["AWS_SECRET_ACCESS_KEY"] not in environment
    # Run the probe application as the web service, against the other role and those files.
    command = (
        f"env AWS_ENDPOINT_URL={aws.url} /hab/pkgs/{bundle}/python/bin/python3 "
        f"/hab/pkgs/t/web/{RELEASE}/app.py {get_role_arn('other')} {secrets}"
    )
    output = guest.run(f"{STEAD} svc exec --plain web {command}", server_port=port)
    assert_has_only_own_role(json.loads(output), "web")
