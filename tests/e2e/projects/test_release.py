"""End-to-end tests of installing Stead from a release or a git URL on a minimal Debian system."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from tests.support import debian, release_builds
from tests.support.aws.fake_aws import serving
from tests.support.lab.installer import install
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import APPLICATIONS, Exit
from tests.support.paths import PROJECT
from tests.support.tutorials import OWN_HOSTS_TUTORIAL, parse_shell_blocks, run_tutorial

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.cold, pytest.mark.timeout(1400)]

MINIMAL_LAPTOP = ("git", "make", "gcc", "python3-venv", "pipx", "openssh-client", "apt")
NO_VISITS = "check-from-outside = false"  # These laptops are outside the lab's network.


def test_installer_rejects_modified_archive_and_changed_signing_key(
    release: Path, tmp_path: Path
) -> None:
    with serving(
        server := ThreadingHTTPServer(
            ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=release)
        )
    ):
        result = install(
            f"http://127.0.0.1:{server.server_port}/", release / "install.sh", tmp_path
        )
    assert f"is installed as {tmp_path}/bin/stead, signed by SHA256:" in result.stdout, (
        result.stderr
    )
    program = (tmp_path / "bin/stead").resolve()

    # A modified archive is rejected with exit code 4, a failed verification.
    modified_release = Path(shutil.copytree(release, tmp_path / "other"))
    with next(modified_release.glob("*.tar.gz")).open("ab") as archive:
        archive.write(b"more")
    result = install(modified_release, modified_release / "install.sh", tmp_path)
    assert (result.returncode, "does not match the signed checksum" in result.stderr) == (4, True)

    # Signing it with another key does not help, because the first installation pinned the key.
    sign = """ssh-keygen -q -t ed25519 -N '' -f key; sha256sum RELEASE *.tar.gz > SHA256SUMS
        ssh-keygen -q -Y sign -n stead-release -f key < SHA256SUMS > SHA256SUMS.sig
        sed -i "s|ssh-ed25519 [^\\"]*|$(cut -d ' ' -f 1,2 key.pub)|" install.sh"""
    subprocess.run(["sh", "-ec", sign], cwd=modified_release, check=True)
    result = install(modified_release, modified_release / "install.sh", tmp_path)
    assert (result.returncode, "is not signed by" in result.stderr) == (4, True)
    assert (tmp_path / "bin/stead").resolve() == program


def create_debian_laptop(system: Path, directory: Path, shared: Path) -> list[str]:
    """Copy a Debian system, and return a command that runs a program in the copy.

    It sees the directory `shared`, and reaches the package indexes as this machine does.
    """
    root = directory / "root"
    subprocess.run(["cp", "-a", system, root], check=True)
    command = [
        "bwrap",
        "--cap-add",
        "ALL",
        "--bind",
        str(root),
        "/",
        "--dev",
        "/dev",
        # A build's sandbox may mount /proc only if no part of this one is covered.
        *("--bind", "/proc", "/proc"),
    ]
    settings = [
        "/etc/resolv.conf",
        "/etc/hosts",
        "/etc/apt",
        "/var/lib/apt/lists",
        "/etc/pip.conf",
        "/etc/ssl/certs",
        os.environ.get("PIP_CERT", ""),
    ]
    for path in filter(os.path.exists, settings):
        command += ["--ro-bind", path, path]
    return [*command, "--bind", str(shared), str(shared)]


def test_tutorial_works_on_debian_with_system_python(
    lab: Lab, release: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The tutorial runs as written, except for the host names, the CA and the visits.

    Afterwards, the test deploys a Django application from the same machine.
    """
    tmp_path = lab.folder.parent
    first, second = lab.boot(2)
    text = (
        OWN_HOSTS_TUTORIAL.read_text()
        .replace("web1.example.org", "web1.test")
        .replace("web2.example.org", "web2.test")
    )
    # Simulate the loss of the first host before the restore.
    text = text.replace("stead restore", f"ssh {first} sudo systemctl stop ssh\nstead restore")
    text = text.replace("stead up --host", f"echo '{NO_VISITS}' > stead.toml\nstead up --host")
    (page := tmp_path / "page.md").write_text(
        text.replace("--domain hello", "--certificates internal --domain hello")
    )
    (home := tmp_path / "home").mkdir()
    system = debian.minimal_system(
        "apt", "python3-pip", "python3-venv", "git", "openssh-client", "ca-certificates"
    )
    laptop = create_debian_laptop(system, tmp_path_factory.mktemp("laptop"), tmp_path)
    laptop += [
        "env",
        f"HOME={home}",
        f"PATH={lab.folder}/bin:/usr/bin:/bin",
        f"PREFIX={home}/.local",
    ]
    subprocess.run(
        [*laptop, "sh", shutil.copytree(release, tmp_path / "download") / "install.sh"], check=True
    )
    stead = f'stead() {{ {shlex.join(laptop)} {home}/.local/bin/stead "$@"; }}'
    # `curl` reaches the first host while stead.toml lists it, and the second one afterwards.
    address = (
        f"$(grep -q web1 stead.toml && echo {lab.address(first)} || echo "
        f"{lab.address('deploy@web2.test')})"
    )
    curl = (
        f'curl() {{ {" ".join(lab.nsenter)} curl -k --noproxy "*" --resolve '
        f'hello.example.org:443:{address} "$@"; }}'
    )
    path = f"{lab.folder}/bin:{os.environ['PATH']}"
    identity = (
        "unset XDG_DATA_HOME XDG_STATE_HOME; git config --global user.name Ann; "
        "git config --global user.email ann@example.org"
    )
    variables = {"PATH": path}
    run_tutorial(page, home, timeout_s=1200, before=f"{stead}\n{curl}\n{identity}", **variables)
    warnings = [line for line in (home / "shown").read_text().splitlines() if "warning" in line]
    expected = (
        "the backup has no application data",  # The tutorial explains this warning.
        "no cgroup controller is delegated to Stead",  # This depends on the kernel.
    )
    assert [line for line in warnings if not any(text in line for text in expected)] == []

    # This application has a requirements.txt without hashes.
    shop = shutil.copytree(APPLICATIONS / "shop", home / "shop")
    (shop / "stead.toml").write_text(f"{NO_VISITS}\n")
    up = [
        home / ".local/bin/stead",
        "up",
        f"--host={second}",
        "--domain=shop.test",
        "--certificates=internal",
    ]
    subprocess.run([*laptop, *up], cwd=shop, stdin=subprocess.DEVNULL, check=True)
    request = [
        "curl",
        "-sk",
        "--noproxy",
        "*",
        "--resolve",
        f"shop.test:443:{lab.address(second)}",
        "https://shop.test/",
    ]
    assert (
        subprocess.run([*lab.nsenter, *request], capture_output=True, text=True, check=True).stdout
        == "shop 1 - users=0\n"
    )


def test_stead_from_a_git_url_builds_its_own_bundle_and_serves_https(
    lab: Lab, tmp_path_factory: pytest.TempPathFactory
) -> None:
    """The laptop has no release, no Go and no pip, and has a newer Python beside Debian's own.

    It shares the downloads and the compiler cache of the other tests, but not their bundles.
    """
    tmp_path = lab.folder.parent
    (host,) = lab.boot(1)
    (repository := tmp_path / "repository").mkdir()
    subprocess.run(["cp", "-a", *release_builds.SOURCES, repository], cwd=PROJECT, check=True)
    commit = """echo __pycache__ >.gitignore; git init -q; git add .
        export GIT_COMMITTER_DATE=2026-02-03T04:05:06Z
        git -c user.name=t -c user.email=t@example.org commit -qm all"""
    subprocess.run(["sh", "-ec", commit], cwd=repository, check=True)
    home, bundles = tmp_path / "home", tmp_path / "bundles"
    cache = release_builds.COMPILER_CACHE / "stead"
    for directory in (home, bundles, cache):
        directory.mkdir(parents=True, exist_ok=True)
    system, python = debian.minimal_system(*MINIMAL_LAPTOP), Path(sys.executable).resolve()
    laptop = [
        *create_debian_laptop(system, tmp_path_factory.mktemp("laptop"), tmp_path),
        *("--ro-bind", python.parents[1], python.parents[1]),
        *("--bind", cache, home / ".cache/stead"),
        *("--bind", bundles, home / ".cache/stead/bundles"),
        *("env", "-u", "XDG_CACHE_HOME", "-u", "XDG_DATA_HOME", "-u", "XDG_STATE_HOME"),
        *(f"HOME={home}", f"PATH={lab.folder}/bin:{home}/.local/bin:/usr/bin:/bin"),
    ]

    def run(*command: str, cwd: Path, code: int = 0) -> str:
        result = subprocess.run(
            [*laptop, *command],
            cwd=cwd,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            check=False,
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr

    run("pipx", "install", f"--python={python}", f"git+file://localhost{repository}", cwd=home)
    create_application, _ = parse_shell_blocks(OWN_HOSTS_TUTORIAL.read_text())[0]
    run("sh", "-ec", create_application, cwd=home)
    up = ("stead", "up", f"--host={host}", "--domain=hello.test", "--certificates=internal")
    # A site that cannot be visited is no success, until the file says so.
    assert NO_VISITS in run(*up, cwd=home / "hello", code=Exit.UNAVAILABLE)
    with (home / "hello/stead.toml").open("a") as file:
        file.write(f"{NO_VISITS}\n")
    run(*up, cwd=home / "hello")
    address = f"hello.test:443:{lab.address(host)}"
    request = ["curl", "-sk", "--noproxy", "*", "--resolve", address, "https://hello.test/"]
    assert subprocess.check_output([*lab.nsenter, *request], text=True) == "Hello, world\n"
    # The release number is the time of the commit.
    assert lab.run(host, "cat /hab/projects/.release").stdout == "20260203040506\n"

    # The bundled Python trusts the host's CA certificates, in Red Hat's and Debian's locations.
    python = "/hab/pkgs/stead/stead/*/*/stead/bin/python3"
    count_cas = "import ssl; print(len(ssl.create_default_context().get_ca_certs()))"
    for path in ("/etc/pki/tls/certs/ca-bundle.crt", "/etc/ssl/certs/ca-certificates.crt"):
        script = f"install -D -m 644 /dev/stdin {path}; {python} -c '{count_cas}'; rm {path}"
        assert lab.run(host, script, lab.folder.joinpath("root.pem").read_text()).stdout == "1\n"

    # A colleague with the same Stead and an empty cache has nothing to build or to upgrade.
    (bundle,) = bundles.iterdir()
    shutil.rmtree(bundle)
    run("stead", "up", cwd=home / "hello")
    assert list(bundles.iterdir()) == []
