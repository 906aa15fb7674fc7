"""Tests for `included/NAME` dependencies: runtimes that Stead packages on demand."""

from __future__ import annotations

import os
import shutil
import socket
import ssl
import subprocess
from dataclasses import replace
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from builder.detect.folder_plan import generate_plan
from hart.installed.host_environment import CA_BUNDLES
from hart.installed.tree import InstalledPackage, InstalledTree
from steadlib.errors import ConflictError, NotFoundError, PlanError, UnavailableError
from tests.support import debian
from tests.support.aws.fake_aws import serving
from tests.support.builder.conda_mirror import Mirror
from tests.support.builder.shared_caches import create_fast_workshop
from tests.support.builder.workshop import Workshop

PLAN = """
    [package]
    name = "{name}"
    version = "1"
    deps = ["included/{runtime}"]
    [build]
    network = false
    [steps]
    install = 'command -v {program} >"$out/program"'
    """
SMOKE_TESTS = {  # Maps each runtime to (program, option, code, expected output).
    "node": (
        "node",
        "-p",
        "require('crypto').createHash('sha256').update('').digest('hex').slice(0, 4)",
        "e3b0",
    ),
    "python": (
        "python",
        "-c",
        (
            "import ssl, sqlite3, hashlib, ctypes, lzma, zoneinfo; zoneinfo.ZoneInfo('UTC'); "
            "print(hashlib.sha256().hexdigest()[:4])"
        ),
        "e3b0",
    ),
    "php": (
        "php",
        "-r",
        """session_start(); echo simplexml_load_string('<a>b</a>'), mb_strlen('ä'), $none, (new PDO('sqlite::memory:'))->query('select 7')
        ->fetch()[0], (new DateTime('2026-07-01', new DateTimeZone('Asia/Tokyo')))->format('T'), date('T');""",  # noqa: E501
        "b17JSTUTC",
    ),
    "java": ("java", "-version", "", ""),
    "mariadb": ("mariadbd", "--version", "", "MariaDB"),
    "memcached": ("memcached", "--version", "", "memcached 1."),
    "postgresql": ("postgres", "--version", "", "postgres (PostgreSQL) 1"),
    "redis": ("redis-server", "--version", "", "Redis server v="),
}


def build_application(
    workshop: Workshop, name: str, runtime: str, program: str
) -> InstalledPackage:
    plan = workshop.plan(PLAN.format(name=name, runtime=runtime, program=program), name=name)
    return workshop.install(workshop.build(plan))


def install_runtime(base: Path, runtime: str, program: str) -> tuple[Path, dict[str, str]]:
    """Install an application with a real runtime, and return its root and its environment."""
    workshop = create_fast_workshop(base)
    workshop.options = replace(workshop.options, environ=dict(os.environ))
    package = build_application(workshop, "shop", runtime, program)
    environ = InstalledTree(workshop.root).environment(package, {"PATH": "/usr/bin:/bin"})
    return workshop.root.path, environ


@pytest.fixture(scope="module")
def installed_php(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, dict[str, str]]:
    return install_runtime(tmp_path_factory.mktemp("php"), "php", "php")


@pytest.mark.slow
def test_applications_share_a_runtime_that_is_built_once(tmp_path: Path) -> None:
    """The runtime is published under the application's origin and used by its build steps."""
    with Mirror() as mirror:
        mirror.add("nodejs", "24.1.0", files={"bin/node": "#!/bin/sh", "include/node/node.h": "//"})
        workshop = mirror.create_workshop(tmp_path)
        first = build_application(workshop, "shop", "node/24", "node")
        second = build_application(workshop, "blog", "node/24", "node")
    (runtime,) = first.metadata.deps
    assert (runtime.origin, runtime.name) == ("acme", "node")
    assert second.metadata.deps == (runtime,)
    assert (
        first.path / "program"
    ).read_text().strip() == f"{workshop.root.package(runtime)}/bin/node"
    assert {path.name.split("-")[1] for path in workshop.options.results.glob("*.hart")} == {
        "shop",
        "blog",
    }


def test_unknown_runtime_is_rejected_with_a_suggestion(tmp_path: Path) -> None:
    workshop = Workshop(tmp_path)
    with pytest.raises(NotFoundError) as caught:
        workshop.build(workshop.plan(PLAN.format(name="shop", runtime="nodejs", program="node")))
    assert caught.value.next == "use included/node"
    with pytest.raises(NotFoundError) as caught:
        workshop.build(Path("mysql"))
    assert caught.value.next == "stead pkg build mariadb"


def test_an_application_cannot_have_the_name_of_its_runtime(tmp_path: Path) -> None:
    """The names would collide because both packages have the same origin."""
    workshop = Workshop(tmp_path)
    with pytest.raises(PlanError, match="has the same name as this package"):
        workshop.build(workshop.plan(PLAN.format(name="node", runtime="node", program="node")))


def test_a_runtime_never_gets_the_name_of_an_application(tmp_path: Path) -> None:
    """Hosts would mistake the runtime for the application's newest release."""
    workshop = Workshop(tmp_path)
    workshop.install(
        workshop.build(
            workshop.plan(
                '[package]\nname = "python"\nversion = "1"\n[service]\nrun = "exec sleep 9"\n'
            )
        )
    )
    with pytest.raises(ConflictError, match=r"conflicts with the unrelated package acme/python/1/"):
        workshop.build(workshop.plan(PLAN.format(name="shop", runtime="python", program="python3")))


@pytest.fixture
def closed_port():
    with socket.socket() as reserved:
        reserved.bind(("127.0.0.1", 0))
        yield reserved.getsockname()[1]


@pytest.mark.slow
def test_offline_build_uses_an_existing_runtime_package(tmp_path: Path, closed_port: int) -> None:
    """If no such package exists, the error suggests --host-runtime."""
    workshop = Workshop(tmp_path)
    for tool in ("apt-get",):
        (tmp_path / tool).write_text("#!/bin/sh\necho 'error: no network'; exit 1\n")
        (tmp_path / tool).chmod(0o755)
    environ = dict(os.environ) | {"PATH": f"{tmp_path}:{os.environ['PATH']}"}
    environ["CONDA_CHANNEL_ALIAS"] = f"http://127.0.0.1:{closed_port}"
    plan = '[package]\nname = "{}"\nversion = "{}"\n[service]\nrun = "exec sleep 9"\n'
    redis = workshop.build(workshop.plan(plan.format("redis", "7.0.1")))
    shop = workshop.plan(
        plan.format("shop", 1).replace("[service]", 'deps = ["included/redis/7"]\n[service]')
    )
    assert workshop.install(workshop.build(shop, environ=environ)).metadata.deps == (redis.ident,)
    with pytest.raises(UnavailableError) as caught:
        workshop.build(
            workshop.plan(
                plan.format("blog", 1).replace(
                    "[service]", 'deps = ["included/node/16.9.0"]\n[service]'
                )
            ),
            environ=environ,
        )
    assert "--host-runtime" in caught.value.next


def test_application_directory_named_after_a_runtime_gets_a_name_suffix(tmp_path: Path) -> None:
    folder = tmp_path / "python"
    folder.mkdir()
    (folder / "requirements.txt").touch()
    (folder / "app.py").write_text("from flask import Flask\napp = Flask(__name__)\n")
    plan = generate_plan(folder, origin="acme")
    assert plan is not None
    assert 'name = "python-app"' in plan.files["plan.toml"]


@pytest.fixture(scope="module")
def minimal_root() -> Path:
    """The root directory of a Debian without interpreters."""
    if reason := debian.find_bootstrap_obstacle():
        pytest.skip(reason)
    return debian.minimal_system("libstdc++6")


@pytest.mark.network
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.skipif(shutil.which("bwrap") is None, reason="needs bubblewrap")
@pytest.mark.parametrize(
    "runtime",
    [
        *("node/18", "node/26", "python/3.9", "python/3.13", "java", "java/25", "php"),
        *("mariadb", "memcached", "postgresql", "redis"),
    ],
)
def test_a_runtime_works_on_a_minimal_host(
    runtime: str, minimal_root: Path, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    """The package must include every shared library that the runtime's modules load."""
    name = runtime.partition("/")[0]
    program, option, code, expected_output = SMOKE_TESTS[name]
    if runtime == "php":  # Another test needs the same build.
        root, environ = request.getfixturevalue("installed_php")
    else:
        root, environ = install_runtime(tmp_path, runtime, program)
    assert not list(minimal_root.glob(f"usr/bin/{program}*"))
    sandbox_command = [
        "bwrap",
        "--unshare-all",
        "--ro-bind",
        str(minimal_root),
        "/",
        "--proc",
        "/proc",
        "--dev",
        "/dev",
        "--tmpfs",
        "/tmp",
    ]
    sandbox_command += [
        "--tmpfs",
        "/mnt",
        "--ro-bind",
        str(root),
        str(root),
    ]
    result = subprocess.run(
        [*sandbox_command, program, option, *filter(None, [code])],
        env=environ,
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stderr
    assert expected_output in result.stdout


@pytest.mark.network
@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.skipif(
    shutil.which("bwrap") is None or shutil.which("php") is None, reason="needs bubblewrap and PHP"
)
def test_php_finds_the_ca_bundle_of_each_distribution(tmp_path: Path, installed_php) -> None:
    """PHP streams and curl use the host's CA bundle, and reject the server if there is none."""
    certificate, key = tmp_path / "certificate.pem", tmp_path / "key.pem"
    request = (
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext "
        "subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(
        [*request.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificate, key)
    (tmp_path / "page").write_text("ok")
    # Stead has chosen this machine's bundle, which the simulated hosts lack.
    environ = {name: value for name, value in installed_php[1].items() if name != "SSL_CERT_FILE"}
    server = ThreadingHTTPServer(
        ("127.0.0.1", 0), partial(SimpleHTTPRequestHandler, directory=tmp_path)
    )
    server.socket = context.wrap_socket(server.socket, server_side=True)
    script = (
        f"$url = 'https://127.0.0.1:{server.server_port}/page'; echo file_get_contents($url), ','; "
        "curl_exec(curl_init($url));"
    )

    def fetch(*mounts: str | Path) -> str:
        host = ["bwrap", "--ro-bind", "/", "/", "--dev-bind", "/dev", "/dev", "--tmpfs", "/etc"]
        return subprocess.run(
            [*host, *mounts, "php", "-r", script],
            env=environ,
            capture_output=True,
            text=True,
            check=False,
        ).stdout

    with serving(server):
        # The script prints the two responses with a comma between them. Here both requests fail.
        assert fetch() == ","
        assert {
            bundle: fetch("--ro-bind", certificate, bundle) for bundle in CA_BUNDLES
        } == dict.fromkeys(CA_BUNDLES, "ok,ok")
