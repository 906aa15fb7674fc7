"""Tests for the boot script that mounts the data volume of the depot (the package server).

Files stand in for disks. The file system tools are real, and other commands are stubbed.
"""

import os
import shutil
import subprocess
from dataclasses import replace

import pytest

from stead.aws.template.depot_user_data import render_depot_script
from tests.support.aws.fleets import FLEETS

PATH = f"{os.defpath}:/usr/sbin:/sbin"
pytestmark = pytest.mark.skipif(not shutil.which("mkfs.ext4", path=PATH), reason="needs e2fsprogs")
# A line of `lsblk` output: the device name and its serial number, which is the volume ID.
NVME = "ebs vol0123"
COMMAND_STUBS = """\
lsblk() { echo 'root vol0999'; echo 'store AWS1A2B3C'; [ "$(grep -c sleep log)" -lt 3 ] || echo "$DISK"; }
sleep() { echo sleep >> log; }
id() { :; }
chown() { :; }
mountpoint() { grep -q mount log; }
mount() { echo mount >> log; }
systemctl() { echo "$1" >> log; }
curl() { case "$*" in */ready) [ -e ready ] ;; esac; }
"""  # noqa: E501


class Instance:
    """An instance with an instance store, whose EBS volume appears after the third wait."""

    def __init__(self, directory):
        self.directory = directory
        for name in ("root", "store", "ebs", "xvdp"):
            with (directory / name).open("wb") as disk:
                disk.truncate(160 << 20)  # This is large enough for a backup superblock.
        programs = {"bin/stead": "", "stead/bin/python3": 'echo "$3" >> log; echo vol-0123'}
        for name, body in programs.items():
            program = directory / name
            program.parent.mkdir(parents=True)
            program.write_text(f"#!/bin/sh\n{body}\n")
            program.chmod(0o755)
        (directory / "fstab").touch()

    def run(self, script, disk=""):
        environ = {"PATH": PATH, "DISK": disk}
        return subprocess.run(
            ["sh", "-c", script],
            cwd=self.directory,
            env=environ,
            capture_output=True,
            text=True,
            check=False,
        )

    def boot(self, disk=NVME, fleet=FLEETS["image"]):
        (self.directory / "log").write_text("")
        script = (
            render_depot_script(fleet)
            .replace("${AWS::Partition}", "aws")
            .replace("/dev/xvdp", "xvdp")
        )
        for path in ("/opt/stead", "/etc/systemd/system", "/etc", "/var/lib"):
            script = script.replace(path, ".")
        return self.run(COMMAND_STUBS + script, disk)

    def read_lines(self, name):
        return (self.directory / name).read_text().splitlines()

    def read_uuid(self, disk):
        return self.run(f"blkid -p -s UUID -o value {disk}").stdout.strip()


@pytest.fixture
def instance(tmp_path):
    return Instance(tmp_path)


@pytest.mark.parametrize("disk", [NVME, "ebs vol-0123", "xvdp"])
def test_only_the_ebs_volume_is_used_when_it_is_attached_late(instance, disk):
    result = instance.boot(disk)
    assert result.returncode == 0, result.stderr
    assert instance.read_uuid("store") == instance.read_uuid("root") == ""
    uuid = instance.read_uuid(disk.split()[0])
    assert instance.read_lines("fstab") == [f"UUID={uuid} ./stead-depot ext4 defaults,nofail 0 2"]
    assert instance.read_lines("log") == [
        "attach",
        "sleep",
        "sleep",
        "sleep",
        "mount",
        "daemon-reload",
        "enable",
    ]


def test_the_file_system_of_an_earlier_release_is_kept(instance):
    instance.run("mkfs.ext4 -q -L depot ebs").check_returncode()
    uuid = instance.read_uuid("ebs")
    assert [instance.boot().returncode for _ in range(2)] == [0, 0]
    assert instance.read_uuid("ebs") == uuid
    assert len(instance.read_lines("fstab")) == 1


@pytest.mark.parametrize(
    ("damage", "disk", "reason"),
    [
        ("true", "", "did not appear"),
        ("rm ebs", NVME, "cannot be read"),
        (
            "mkfs.ext4 -q -b 4096 ebs && dd if=/dev/zero of=ebs bs=4096 count=1 conv=notrunc",
            NVME,
            "damaged file system",
        ),
    ],
)
def test_nothing_is_formatted_or_started_without_a_usable_volume(instance, damage, disk, reason):
    instance.run(damage).check_returncode()
    result = instance.boot(disk)
    assert (result.returncode, reason in result.stderr) == (1, True), result.stderr
    assert instance.read_uuid("store") == instance.read_uuid("ebs") == ""
    assert "enable" not in instance.read_lines("log")


@pytest.mark.parametrize("is_ready", [False, True])
def test_a_depot_with_a_database_signals_only_when_it_is_ready(instance, is_ready):
    if is_ready:
        (instance.directory / "ready").touch()
    instance.boot(fleet=replace(FLEETS["image"], depot_bucket=True, depot_database=True))
    assert "enable" in instance.read_lines("log")
    assert ("signal" in instance.read_lines("log")) == is_ready
