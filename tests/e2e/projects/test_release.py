"""A release: its script installs it, and the tutorial works with nothing else."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.e2e.test_tutorials import WITH_HOSTS, type_page
from tests.supervisor.clouds.aws.front import serving
from tests.supervisor.project.lab import Lab

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400), pytest.mark.xdist_group("projects")]


def install(source: str | Path, script: Path, prefix: Path) -> subprocess.CompletedProcess[str]:
    """As from a pipe."""
    env = {**os.environ, "PREFIX": str(prefix), "no_proxy": "127.0.0.1"}
    return subprocess.run(["sh", "-s", source], input=script.read_text(), env=env, capture_output=True, text=True, check=False)


def test_the_script_installs_only_what_the_first_key_has_signed(release: Path, tmp_path: Path) -> None:
    with serving(server := ThreadingHTTPServer(("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=release))):
        done = install(f"http://127.0.0.1:{server.server_port}/", release / "install.sh", tmp_path)
    assert f"is installed as {tmp_path}/bin/stead, signed by SHA256:" in done.stdout, done.stderr
    program = (tmp_path / "bin/stead").resolve()

    other = Path(shutil.copytree(release, tmp_path / "other"))
    with next(other.glob("*.tar.gz")).open("ab") as archive:
        archive.write(b"more")
    done = install(other, other / "install.sh", tmp_path)
    assert (done.returncode, "has another checksum" in done.stderr) == (4, True)

    sign = """ssh-keygen -q -t ed25519 -N '' -f key; sha256sum RELEASE *.tar.gz > SHA256SUMS
        ssh-keygen -q -Y sign -n stead-release -f key < SHA256SUMS > SHA256SUMS.sig
        sed -i "s|ssh-ed25519 [^\\"]*|$(cut -d ' ' -f 1,2 key.pub)|" install.sh"""
    subprocess.run(["sh", "-ec", sign], cwd=other, check=True)
    done = install(other, other / "install.sh", tmp_path)
    assert (done.returncode, "is not signed by" in done.stderr) == (4, True)
    assert (tmp_path / "bin/stead").resolve() == program


def test_the_tutorial_does_what_it_says(hosts: Lab, release: Path, tmp_path: Path) -> None:
    """Only the names of the hosts are others, and the authority is that of the ring."""
    first, _ = hosts.boot(2)
    text = WITH_HOSTS.read_text().replace("web1.example.org", "web1.test").replace("web2.example.org", "web2.test")
    text = text.replace("stead restore", f"ssh {first} sudo systemctl stop ssh\nstead restore")  # it is lost
    (page := tmp_path / "page.md").write_text(text.replace("--domain hello", "--certificates internal --domain hello"))
    (home := tmp_path / "home").mkdir()
    assert install(release, release / "install.sh", home / ".local").returncode == 0
    address = f"$(grep -q web1 stead.toml && echo {hosts.address(first)} || echo {hosts.address('deploy@web2.test')})"
    curl = f'curl() {{ {" ".join(hosts.inside)} curl -k --noproxy "*" --resolve hello.example.org:443:{address} "$@"; }}'
    path = f"{home}/.local/bin:{hosts.folder}/bin:{Path(sys.base_prefix, 'bin')}:{os.environ['PATH']}"
    identity = "unset XDG_DATA_HOME XDG_STATE_HOME; git config --global user.name Ann; git config --global user.email ann@example.org"
    type_page(page, home, timeout_s=1200, before=f"{curl}\n{identity}", PATH=path)
    assert "warning" not in (home / "shown").read_text()
