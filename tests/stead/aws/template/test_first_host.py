"""End-to-end test in which a new host's user data installs Stead and starts a service."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.request
from pathlib import Path

import boto3
import pytest
import yaml

from hart.keys.cache import KeyCache
from hart.root import Root
from tests.support import forked
from tests.support.aws.fake_aws import AwsProxy, MetadataService
from tests.support.aws.fake_programs import SYSTEMCTL, write_executable
from tests.support.aws.stack_group import render_user_data
from tests.support.paths import PROJECT
from tests.support.ports import free_port
from tests.support.supervisor.real_depot import KEY, depot
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]

WHEEL = "https://example.org/stead-0.1.0-py3-none-any.whl"
SERVER = "#!/bin/sh\nexec {{sh cfg.python}} -m http.server --bind 127.0.0.1 {{cfg.port}}\n"
# A `stead` executable that uses the test's paths and ports, and stays on loopback.
STEAD = """#!{python}
import sys
from pathlib import Path
sys.path.insert(0, "{project}")
from stead.cli.aws import bootstrap
from supervisor.systemd.host_setup import SystemPaths
bootstrap.SYSTEM = SystemPaths(Path("{folder}"))
import stead
if sys.argv[1:3] == ["sup", "run"]:
    sys.argv += ["--own-user", "--no-mdns", "--http-disable", "--listen-gossip", "127.0.0.1:{port}"]
stead.main()
"""


def run_user_data(user_data: str, folder: Path) -> subprocess.CompletedProcess[str]:
    """Write the cloud-init files under `folder` instead of /, and run the install script."""
    relocated = user_data
    for prefix in ("/opt/stead", "/etc/stead", "/etc/systemd", "/usr/local/sbin"):
        relocated = relocated.replace(prefix, f"{folder}{prefix}")
    config = yaml.safe_load(relocated)
    for file in config["write_files"]:
        path = Path(file["path"])
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(file["content"])
        path.chmod(int(file["permissions"], 8))
    command = [f"{folder}/usr/local/sbin/stead-install"]
    return subprocess.run(command, capture_output=True, text=True, timeout=200, check=False)


@pytest.mark.parametrize("source", [("--wheel", WHEEL), ("--image", "/stead/prod/image")])
def test_new_host_installs_and_runs_its_service(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    aws: AwsProxy,
    imds: MetadataService,
    source: tuple[str, str],
) -> None:
    """The host starts with only the operating system, or with Stead preinstalled in its image.

    It trusts the signing keys from the key cache of the template's author.
    """
    port = free_port()
    imds.set_instance("i-1", region="eu-west-1")
    imds.values["meta-data/tags/instance/aws:autoscaling:groupName"] = "fleet-HostScaling-1"
    s3 = boto3.client("s3", endpoint_url=aws.url, region_name="eu-west-1")
    s3.create_bucket(Bucket="ring", CreateBucketConfiguration={"LocationConstraint": "eu-west-1"})
    aws.complete_lifecycle_actions()
    write_executable(
        tmp_path / "opt/stead/bin/pip", f'#!/bin/sh\necho "$*" >> {tmp_path}/pip.log\n'
    )
    write_executable(
        tmp_path / "opt/stead/bin/stead",
        STEAD.format(python=sys.executable, project=PROJECT, folder=tmp_path, port=free_port()),
    )
    write_executable(tmp_path / "bin/systemctl", SYSTEMCTL.format(folder=tmp_path))
    write_executable(tmp_path / "bin/useradd", "#!/bin/sh\n")
    host = Root(tmp_path / "root")
    with depot(tmp_path / "depot") as server:
        files = {
            "hooks/run": SERVER,
            "service.toml": f'[ready]\ntcp = "127.0.0.1:{port}"\n',
            "config/service.json": "",
        }
        server.publish(
            "t/web/1.0/20260101000000",
            files={**files, "default.toml": f'port = {port}\npython = "{sys.executable}"\n'},
        )
        author = Root(tmp_path / "author")
        KeyCache(author.keys).store(KEY.public)
        options = (*source, "--service", "t/web", "--url", server.url, "--port", "0", "--json")
        generated = forked.stead(
            "aws", "template", *options, env={**os.environ, "STEAD_ROOT": str(author.path)}
        )
        assert generated.returncode == 0, generated.stderr
        user_data = render_user_data(json.loads(generated.stdout))
        monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
        monkeypatch.setenv("STEAD_ROOT", str(host.path))
        try:
            result = run_user_data(user_data, tmp_path)
            assert result.returncode == 0, result.stdout + result.stderr
            if "--wheel" in source:
                assert f"stead[aws] @ {WHEEL}" in (tmp_path / "pip.log").read_text()
            until(
                "the service answers",
                lambda: (
                    urllib.request.urlopen(f"http://127.0.0.1:{port}/", timeout=5).status == 200
                ),
            )
        finally:
            forked.stead("sup", "term")
