"""`stead aws bootstrap` on a host whose `systemctl` and `useradd` are stand-ins: the first starts
what the unit file says.
"""

import json
import os
import re
import shutil
import time
from functools import cache
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from hart.keys.cache import generate_ring_key
from hart.root import Root
from stead.aws.cli.bootstrap import RETRY_DELAY_S, BootstrapSettings, install_ring_key, write_unit
from steadlib.clouds.aws.client import with_aws
from supervisor.cli.host.host_plan import DesiredHost
from supervisor.cli.systemd.host_setup import SystemPaths
from supervisor.model.storage.announced_services import read_announced_services
from tests.support import forked
from tests.support.aws.fake_aws import json_error, query_error
from tests.support.aws.fake_programs import SYSTEMCTL
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import lay_package

pytestmark = pytest.mark.slow
WEB, DB = "t/web/1.0/20260101000000", "t/db/1.0/20260101000000"


@pytest.fixture
def host(tmp_path, monkeypatch, aws, imds):
    """Its root. The key of ring prod is in Parameter Store."""
    imds.be("i-1", region="eu-west-1")
    imds.values["meta-data/tags/instance/aws:autoscaling:groupName"] = "fleet-HostScaling-1"
    (tmp_path / "bin").mkdir()
    for name, text in (
        ("systemctl", SYSTEMCTL.format(folder=tmp_path)),
        ("useradd", f'#!/bin/sh\necho "useradd $*" >> {tmp_path}/log\n'),
    ):
        (tmp_path / "bin" / name).write_text(text)
        (tmp_path / "bin" / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:{os.environ['PATH']}")
    monkeypatch.setattr("stead.aws.cli.bootstrap.SYSTEM", SystemPaths(tmp_path))
    root = Root(tmp_path / "root")
    monkeypatch.setenv("STEAD_ROOT", str(root.path))
    yield root
    forked.stead("sup", "term")


def bare(host):
    """Options that ask for nothing."""
    nothing = DesiredHost()
    return BootstrapSettings(
        root=str(host.path),
        ring="prod",
        ring_key="",
        new_key=False,
        url="",
        token="aws-sts",
        options=(),
        file=nothing,
        services=nothing,
        wait_s=1.0,
    )


def put_key(text):
    with_aws(
        lambda aws: aws.call(
            "ssm", "PutParameter", Name="/stead/prod/ring-key", Value=text, Type="SecureString"
        )
    )


@cache
def address():
    return f"127.0.0.1:{free_port()}"


def bootstrap(*more):
    options = [
        "--ring",
        "prod",
        "--ring-key",
        "aws-ssm:/stead/prod/ring-key",
        "--join",
        "ec2:tag:ring=prod",
        "--service",
        "t/web",
    ]
    own = ["--own-user", "--no-mdns", "--listen-gossip", address(), "--http-disable"]
    return forked.stead("aws", "bootstrap", *options, *more, "--", *own)


def test_a_host_is_set_up_once(host, tmp_path, aws):
    """The second time nothing is left to do, and the service is not touched."""
    lay_package(host, WEB)
    put_key(generate_ring_key("prod", "20260101000000").text())
    aws.complete_lifecycle_actions()
    done = bootstrap("--role-for-root", "--json")
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == [
        {"step": "user", "result": "hab created"},
        {"step": "ring key", "result": "prod-20260101000000 from aws-ssm:/stead/prod/ring-key"},
        {"step": "unit", "result": f"{tmp_path}/etc/systemd/system/stead.service written"},
        {"step": "role", "result": "restricted to root"},
        {"step": "supervisor", "result": "0.3.0 is running"},
        {"step": "services", "result": "1 loaded"},
    ]
    text = (tmp_path / "etc/systemd/system/stead.service").read_text()
    assert "sup run --ring prod --join ec2:tag:ring=prod --own-user" in text
    assert "--zone eu-west-1a\n" in text
    assert "nft add rule" in (tmp_path / "etc/systemd/system/stead-metadata.service").read_text()
    assert SystemPaths(tmp_path).needrestart.exists()
    pid = json.loads(forked.stead("svc", "status", "--json").stdout)[0]["pid"]
    again = {row["step"]: row["result"] for row in json.loads(bootstrap("--json").stdout)}
    assert (again["ring key"], again["unit"]) == (
        "already in the key cache",
        f"{tmp_path}/etc/systemd/system/stead.service is up to date",
    )
    assert json.loads(forked.stead("svc", "status", "--json").stdout)[0]["pid"] == pid
    assert (tmp_path / "log").read_text().splitlines().count("systemctl daemon-reload") == 2


def test_the_supervisor_knows_all_services_before_the_first_is_loaded(host, tmp_path, aws):
    """Of the file and of the options: else its Auto Scaling group would not wait for the later
    ones. The file's settings count.
    """
    file = tmp_path / "host.toml"
    file.write_text(
        f'[service.web]\nident = "t/web"\ngroup = "blue"\n[service.db]\nident = "{DB}"\n'
    )
    put_key(generate_ring_key("prod", "20260101000000").text())
    lay_package(host, WEB)
    lay_package(host, DB)
    done = bootstrap("--file", str(file))
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "announced").read_text() == "db\nweb\n"
    assert read_announced_services(host.sup) == frozenset()
    assert 'group = "blue"' in (host.sup / "specs" / "web.spec").read_text()


def test_the_file_of_a_host_does_not_undo_a_later_configuration(host, tmp_path):
    file = tmp_path / "host.toml"
    file.write_text('[config."web.default"]\nword = "initial"\n')
    lay_package(host, WEB)
    assert bootstrap("--create-ring-key", "--file", str(file)).returncode == 0
    assert forked.stead("config", "apply", "web.default", "word=later").returncode == 0
    assert "keeps its configuration" in bootstrap("--file", str(file)).stderr
    assert "later" in forked.stead("config", "show", "web").stdout


def test_a_package_that_appears_later_is_loaded(host, monkeypatch):
    """The package arrives during the pause after the first attempt."""
    arrival = SimpleNamespace(
        time=time.time,  # noqa: TID251  for the name of the ring key
        monotonic=time.monotonic,
        sleep=lambda pause_s: (
            lay_package(host, WEB) if pause_s == RETRY_DELAY_S else time.sleep(pause_s)
        ),
    )
    monkeypatch.setattr("stead.aws.cli.bootstrap.time", arrival)
    done = bootstrap("--create-ring-key")
    assert (done.returncode, "retrying" in done.stderr) == (0, True), done.stderr


def test_a_wrong_file_is_refused_before_anything_changes(host, tmp_path):
    file = tmp_path / "host.toml"
    file.write_text("[services.web]\n")
    done = bootstrap("--file", str(file))
    assert (done.returncode, (tmp_path / "log").exists()) == (3, False)


def test_the_failed_step_is_named_with_what_is_left(host, aws):
    """The role may not read the key."""
    aws.refuse("GetParameter", json_error("AccessDeniedException"))
    done = bootstrap()
    assert done.returncode == 8
    assert "failed: ring key; remaining steps: unit, supervisor, services" in done.stderr
    assert (
        "next: allow ssm:GetParameter in the role's policy; then run the same command again to "
        "resume" in done.stderr
    )


def test_the_first_host_of_a_ring_creates_its_key(host, tmp_path):
    """Only on request. A host that comes later gets the same one."""
    done = bootstrap()
    assert (done.returncode, "next: pass --create-ring-key for a new ring" in done.stderr) == (
        5,
        True,
    )
    new = replace(bare(host), ring_key="aws-ssm:/stead/prod/ring-key", new_key=True)
    made = install_ring_key(new)
    assert re.fullmatch(r"prod-\d{14} created in aws-ssm:/stead/prod/ring-key", made)
    stored = with_aws(
        lambda aws: aws.call(
            "ssm", "GetParameter", Name="/stead/prod/ring-key", WithDecryption=True
        )
    )["Parameter"]
    (file,) = host.keys.glob("prod-*.sym.key")
    assert (stored["Type"], stored["Value"]) == ("SecureString", file.read_text())
    shutil.rmtree(host.keys)
    assert install_ring_key(new) == made.replace("created in", "from")
    assert file.read_text() == stored["Value"]


def test_the_first_host_of_a_ring_waits_for_no_other(host, tmp_path, aws):
    """No other host can have a last good state, whatever `--join` finds."""
    aws.refuse("DescribeInstances", query_error("UnauthorizedOperation", status=403))
    lay_package(host, WEB)
    file = tmp_path / "host.toml"
    file.write_text('[service.web]\nident = "t/web"\nupdate_strategy = "rolling"\n')
    done = bootstrap("--create-ring-key", "--file", str(file))
    assert done.returncode == 0, done.stderr
    journal = (host.sup / "journal.jsonl").read_text()
    assert "waiting for the last good state" not in journal
    assert not (host.sup / "created-ring").exists()


def test_another_rings_key_is_refused(host):
    put_key(generate_ring_key("test", "20260101000000").text())
    done = bootstrap()
    assert done.returncode == 4
    assert "is not a key of ring prod" in done.stderr


def test_a_program_that_fails_is_named(host, tmp_path):
    put_key(generate_ring_key("prod", "20260101000000").text())
    (tmp_path / "bin" / "systemctl").write_text("#!/bin/sh\necho 'Access denied' >&2\nexit 4\n")
    done = bootstrap()
    assert (done.returncode, "systemctl daemon-reload: Access denied" in done.stderr) == (11, True)


def test_options_with_their_value_in_one_word(host, tmp_path):
    """The given zone stays, and a ring key that comes from a member is not looked for."""
    wanted = replace(bare(host), options=("--ring", "prod", "--zone=rack-1", "--join-with=aws-sts"))
    assert (
        install_ring_key(wanted) == "will be fetched from a ring member when the supervisor starts"
    )
    write_unit(wanted)
    text = (tmp_path / "etc/systemd/system/stead.service").read_text()
    assert ("--zone=rack-1" in text, "eu-west-1a" in text, "STEAD_TOKEN=aws-sts" in text) == (
        True,
        False,
        True,
    )
