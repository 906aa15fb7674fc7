"""Integration tests for building packages from Dockerfiles and registry images.

They use real tools: Buildah and crane from conda-forge, and a registry and umoci from Debian. A
plan is a package's build recipe, and `Workshop` builds plans under a temporary root.
"""

from __future__ import annotations

import base64
import io
import json
import os
import random
import shutil
import socket
import subprocess
import tarfile
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from types import SimpleNamespace

import pytest

from builder.conda.tools import link_tools
from builder.image.flatten import FlatImage
from builder.outputs.export.packages import select_packages
from builder.plan.conda_dependency import CondaDependency
from builder.source.scheme import FetchContext
from builder.steps.pin import pin
from hart.evidence.bundle import beside
from hart.image.settings import ROOT_ARCHIVE, read_image_settings
from hart.installed.tree import InstalledTree
from stead.hosts.build import Builder
from stead.hosts.build_source import BuildSource, PlanChoice
from stead.hosts.connection import Agent
from steadlib.errors import (
    BuildError,
    FormatError,
    NotFoundError,
    PlanError,
    UnavailableError,
    UsageError,
)
from supervisor.model.template_rendering.release import parse_signal
from tests.support.build_cache import build_once
from tests.support.builder.shared_caches import create_fast_workshop, share_downloads
from tests.support.builder.workshop import Workshop
from tests.support.packages.oci_archive import (
    PLATFORM,
    Layout,
    directory,
    file,
    hard_link,
    host_programs,
    make_layer,
    symlink,
)
from tests.support.seeds import scale_seeds
from tests.support.waiting import until

pytestmark = [
    pytest.mark.slow,
    pytest.mark.network,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        os.geteuid() != 0 or not shutil.which("apt-get"), reason="requires root on Debian"
    ),
]
HTPASSWD = "ann:$2b$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n"  # ann:secret
DEBIAN_TOOLS = ("docker-registry", "netavark", "umoci")
DOCKERFILE = """
FROM base AS web
ARG WORD
RUN read id </proc/sys/kernel/random/uuid; echo $WORD $id >/built
COPY . /app
HEALTHCHECK CMD ["/check"]
STOPSIGNAL SIGQUIT
FROM web
RUN exit 1
"""


def run(*argv, **options) -> None:
    subprocess.run(argv, check=True, timeout=200, **options)


def extract_debian_tools(destination: Path) -> None:
    run("apt-get", "download", *DEBIAN_TOOLS, cwd=destination)
    for package in destination.glob("*.deb"):
        run("dpkg-deb", "--extract", package, destination)


@pytest.fixture(scope="module")
def tools(tmp_path_factory) -> Iterator[dict[str, str]]:
    """Yield an environment with the tools, which keep all their state in a temporary home."""
    home = tmp_path_factory.mktemp("tools")
    inputs = [Path("/etc/os-release").read_text(), *DEBIAN_TOOLS]
    debian_tools = build_once("image-tools", lambda: inputs, extract_debian_tools)
    shutil.copytree(debian_tools / "usr", home / "usr", symlinks=True)
    (config := home / ".config/containers").mkdir(parents=True)
    (config / "policy.json").write_text('{"default": [{"type": "insecureAcceptAnything"}]}')
    (config / "storage.conf").write_text(
        f'[storage]\ndriver = "vfs"\ngraphroot = "{home}/graph"\nrunroot = "{home}/run"'
    )
    (config / "containers.conf").write_text(
        '[containers]\ndefault_ulimits = ["nofile=1024:1024", "nproc=4096:4096"]\n'
        f'[engine]\nhelper_binaries_dir = ["{home}/usr/lib/podman"]\n'
        f'[network]\nnetwork_config_dir = "{home}/networks"'
    )
    context = FetchContext(plan_dir=home, cache=home / "cache", environ=dict(os.environ))
    share_downloads(context.cache)
    with link_tools(map(CondaDependency, ["buildah", "crane"]), context) as linked:
        yield dict(linked.environ) | {
            "PATH": f"{linked.environ['PATH']}:{home}/usr/bin",
            "HOME": str(home),
            "BUILDAH_ISOLATION": "chroot",
            "CONTAINERS_CONF": str(config / "containers.conf"),
            "CONTAINERS_REGISTRIES_CONF": str(home / "registries.conf"),
            "CONTAINERS_STORAGE_CONF": str(config / "storage.conf"),
            "DOCKER_CONFIG": str(home / ".docker"),
            "STEAD_IMAGE_BUILDER": "buildah",
        }
    shutil.rmtree(home)


@pytest.fixture(scope="module")
def base(tools) -> Iterator[str]:
    """Yield the name of an image in a private registry that stands in for Docker Hub."""
    home = Path(tools["HOME"])
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    address = f"127.0.0.1:{port}"
    (home / "htpasswd").write_text(HTPASSWD)
    (home / "registry.yml").write_text(
        f"version: 0.1\nhttp: {{addr: '{address}'}}\nlog: {{level: error}}\n"
        f"storage: {{filesystem: {{rootdirectory: {home}/registry}}}}\n"
        f"auth: {{htpasswd: {{realm: test, path: {home}/htpasswd}}}}"
    )
    (home / "registries.conf").write_text(
        f'[[registry]]\nprefix = "docker.io"\nlocation = "{address}"\ninsecure = true'
    )
    layout = Layout()
    layer = make_layer(*host_programs("/bin/sh"), file("lib/apk/db/installed", b"P:musl\nV:1\n"))
    images = [
        layout.add_image([layer], {"Cmd": [name]}, platform=name)
        for name in ("linux/s390x", PLATFORM)
    ]
    layout.write(home / "base.tar", layout.add_document("index", manifests=images))
    run("tar", "-xf", "base.tar", "--one-top-level", cwd=home)

    def is_listening() -> bool:
        with socket.socket() as client:
            return client.connect_ex(("127.0.0.1", port)) == 0

    command = ["docker-registry", "serve", home / "registry.yml"]
    with subprocess.Popen(command, env=tools, stdout=subprocess.DEVNULL) as server:
        try:
            until("the registry listens", is_listening)
            run("crane", "auth", "login", address, "-u", "ann", "-p", "secret", env=tools)
            run("crane", "push", home / "base", f"{address}/library/base", env=tools)
            yield f"{address}/library/base"
        finally:
            server.kill()


@pytest.fixture(scope="module")
def workshop(tools) -> Workshop:
    return create_fast_workshop(Path(tools["HOME"], "workshop"))


def write_plan(workshop: Workshop, name: str, image_table: str, **files: str) -> Path:
    text = f'[package]\norigin = "acme"\nname = "{name}"\nversion = "1"\n[image]\n{image_table}\n'
    return workshop.plan("", name=name, file="stead.toml", habitat__plan_dot_toml=text, **files)


def build(workshop: Workshop, application: Path, environ: dict[str, str]):
    return workshop.build(application, environ=environ, if_changed=True, release=None)


def read_files(package) -> dict[str, bytes]:
    with tarfile.open(package.path / ROOT_ARCHIVE) as archive:
        return {entry.name: archive.extractfile(entry).read() for entry in archive if entry.isreg()}


@pytest.mark.usefixtures("base")
def test_a_dockerfile_is_rebuilt_only_when_its_sources_change(workshop, tools) -> None:
    image_table = 'dockerfile = "Dockerfile"\ntarget = "web"\nargs = { WORD = "hi" }'
    ignores = {"_dot_gitignore": "private\n", "_dot_dockerignore": "notes\n.*ignore\nDockerfile\n"}
    sources = dict.fromkeys(["code", "notes", "private", "_dot_env"], "1")
    application = write_plan(
        workshop, "web", image_table, Dockerfile=DOCKERFILE, **ignores, **sources
    )
    (application / "link").symlink_to("/data")
    run("git", "init", "-q", cwd=application)
    first = workshop.install(build(workshop, application, tools))
    files = read_files(first)
    assert [name for name in files if name.startswith("app/")] == ["app/code"]
    assert files["built"].startswith(b"hi ")
    assert "run-image --exec /check" in first.metadata.service
    assert read_image_settings(first.metadata).stop_signal == "QUIT"
    # Older supervisors parse the signal first, so they refuse to start the package.
    with pytest.raises(FormatError):
        parse_signal(first.metadata.shutdown_signal, subject="")
    with pytest.raises(UsageError):
        # An image package cannot be exported.
        select_packages([first], None, InstalledTree(workshop.root))

    (application / "stead.toml").write_text("hosts = []")
    assert build(workshop, application, tools).reused
    # A change to the package's configuration keeps the same image.
    (application / "habitat/default.toml").write_text("a = 1")
    second = workshop.install(build(workshop, application, tools))
    assert read_image_settings(second.metadata) == read_image_settings(first.metadata)
    # A source change rebuilds the image. The random ID in /built shows that RUN stayed cached.
    (application / "code").write_text("2")
    third = workshop.install(build(workshop, application, tools))
    assert read_image_settings(third.metadata) != read_image_settings(first.metadata)
    assert read_files(third) == files | {"app/code": b"2"}
    # Exporting only the new layers keeps the health check and the image's digest.
    outputs = []
    for is_cached in (True, False):
        result = workshop.build(application, environ=tools, release="20260101000000")
        (export_log,) = result.logs.glob("*-export.log")
        assert ("new layers" in export_log.read_text()) == is_cached
        outputs.append((result.path.read_bytes(), beside(result.path).read_bytes()))
        shutil.rmtree(workshop.root.path / "cache/image-layers")
    assert outputs[0] == outputs[1]

    tags = subprocess.check_output(
        ["buildah", "images", "--format={{.Name}}"], env=tools, text=True
    )
    assert tags.split().count("localhost/stead/web") == 1  # Older images can be pruned.

    # Without a target, the last stage is built, and it fails.
    write_plan(workshop, "web", 'dockerfile = "Dockerfile"')
    with pytest.raises(BuildError):
        build(workshop, application, tools)


@pytest.mark.usefixtures("base")
def test_included_git_directory_has_no_remote(workshop, tools) -> None:
    image_table = 'dockerfile = "Dockerfile"\ninclude = [".git"]'
    application = write_plan(workshop, "git", image_table, Dockerfile="FROM base\nCOPY .git /git\n")
    for git_args in ("init", "commit --allow-empty -m a", "tag v1", "remote add origin /secret"):
        run("git", "-c", "user.name=a", "-c", "user.email=a@b", *git_args.split(), cwd=application)
    files = read_files(workshop.install(build(workshop, application, tools)))
    assert "git/refs/tags/v1" in files
    assert b"remote" not in files["git/config"]


def test_registry_image_needs_a_pinned_digest_and_login_but_no_builder(
    workshop, tools, base
) -> None:
    environ = tools | {"STEAD_IMAGE_BUILDER": "none"}
    application = write_plan(workshop, "ready", f'reference = "{base}:latest"')
    with pytest.raises(PlanError):
        build(workshop, application, environ)
    pinned = pin(
        application, cache=workshop.root.sources, environ=environ, allow_private=False, say=print
    )
    with pytest.raises(UnavailableError):
        # This directory has no registry credentials.
        build(workshop, application, environ | {"DOCKER_CONFIG": str(application)})
    result = build(workshop, application, environ)
    # Each image's command is its platform name, which shows that the right one was chosen.
    assert read_image_settings(workshop.install(result).metadata).command == (PLATFORM,)
    envelopes = map(json.loads, beside(result.path).read_text().splitlines())
    sbom, provenance = (base64.b64decode(envelope["payload"]).decode() for envelope in envelopes)
    assert "pkg:apk/linux/musl@1" in sbom
    assert pinned.hashes[f"{base}:latest"] in provenance
    (application / "stead.toml").write_text("hosts = []")
    assert build(workshop, application, environ).reused
    write_plan(workshop, "ready", f'reference = "{base}:latest@sha256:{"0" * 64}"')
    with pytest.raises(UnavailableError):
        build(workshop, application, environ)


@pytest.fixture
def open_remote_builder(workshop, tools, monkeypatch, tmp_path_factory):
    """Return a function that opens a builder. Only the machine `side` has an engine and a login.

    A local agent stands in for SSH, and works on its own copy of the directory.
    """
    empty = str(tmp_path_factory.mktemp("empty"))
    without_tools = {"STEAD_IMAGE_BUILDER": "podman", "DOCKER_CONFIG": empty}
    Path(empty, "podman").symlink_to("/bin/false")
    without_tools["PATH"] = f"{empty}:{tools['PATH']}"

    def set_environ(*, has_tools: bool) -> None:
        environ = tools | {"XDG_STATE_HOME": str(workshop.base / "state")}
        for name, value in (environ if has_tools else environ | without_tools).items():
            monkeypatch.setenv(name, value)

    def open_remote_agent(*_, **__) -> Agent:
        agent = Agent(None)
        agent.is_remote = True
        return agent

    @contextmanager
    def open_on(application: Path, side: str, image: str = "") -> Iterator[Builder]:
        source = BuildSource(
            origin="acme",
            name=side,
            directory=application,
            user_name="ann",
            depot_url="",
            has_chosen_builder=side == "builder",
        )
        set_environ(has_tools=side in ("host", "builder"))
        with closing(open_remote_agent(object(), as_root=False)) as agent:
            builder = Builder(agent, source, PlanChoice(image))
            set_environ(has_tools=side in ("laptop", "mac"))
            yield builder

    return open_on


def test_a_dockerfile_without_any_engine_gets_no_plan(open_remote_builder, tmp_path) -> None:
    (tmp_path / "Dockerfile").write_text("FROM base\n")
    (tmp_path / "index.html").touch()
    with open_remote_builder(tmp_path, "neither") as builder, pytest.raises(NotFoundError):
        builder.build_application()
    assert not (tmp_path / "habitat").exists()


@pytest.mark.parametrize("side", ["laptop", "mac", "host", "builder"])
def test_a_remote_builder_returns_the_pinned_plan(
    open_remote_builder, base, side, tmp_path, monkeypatch
) -> None:
    if side == "mac":  # It has no crane, so its engine pulls.
        monkeypatch.setattr("builder.image.registry.sys", SimpleNamespace(platform="darwin"))
        monkeypatch.setattr(
            "builder.image.registry.shutil", SimpleNamespace(which=lambda *_, **__: None)
        )
        base = "base"

    def deploy(image: str) -> str:
        with open_remote_builder(tmp_path, side, image) as builder:
            return builder.build_application()

    first = deploy(base)
    assert f'reference = "{base}@sha256:' in (tmp_path / "habitat/plan.toml").read_text()
    (tmp_path / "Dockerfile").write_text("FROM base\nCOPY . /app\n")
    second = deploy("Dockerfile")
    # Without an image argument, the deployment keeps the plan and reuses the release.
    assert first != second == deploy("")


SECRET_DOCKERFILE = """
FROM base
ARG URL
ARG MODE
RUN --mount=type=secret,id=token --mount=type=secret,id=login \
    read a </run/secrets/token; read b </run/secrets/login; \
    echo $a $b; echo $URL $MODE ${#a} ${#b} >/built
COPY . /app
"""
SECRET_TABLE = """
dockerfile = "Dockerfile"
args = { MODE = "default" }
args_from_env = ["URL", "MODE"]
secrets = { token = "TOKEN", login = "./login" }
"""


@pytest.mark.usefixtures("base")
def test_arguments_reach_the_image_and_secrets_only_its_build(workshop, tools) -> None:
    application = write_plan(workshop, "secret", SECRET_TABLE, Dockerfile=SECRET_DOCKERFILE)
    with pytest.raises(UsageError) as raised:
        build(workshop, application, tools)
    assert raised.value.data["missing"] == ["./login", "TOKEN", "URL"]
    (application / "login").write_text("hidden-login\nsecond line\n")
    environ = tools | {"URL": "staging", "TOKEN": "hidden-1"}
    result = build(workshop, application, environ)
    package = workshop.install(result)
    assert read_files(package)["built"] == b"staging default 8 12\n"
    logs = b"".join(path.read_bytes() for path in result.logs.iterdir())
    assert b"[token] [login]" in logs
    envelopes = map(json.loads, beside(result.path).read_text().splitlines())
    outputs = [logs, *(base64.b64decode(envelope["payload"]) for envelope in envelopes)]
    outputs += [path.read_bytes() for path in package.path.rglob("*") if path.is_file()]
    assert not any(b"hidden-" in output for output in outputs)

    (application / "login").write_text("hidden-other\n")
    assert build(workshop, application, environ | {"TOKEN": "hidden-2"}).reused
    changed = build(workshop, application, environ | {"URL": "live", "MODE": "fast"})
    assert read_files(workshop.install(changed))["built"] == b"live fast 8 12\n"


@pytest.mark.usefixtures("base")
@pytest.mark.parametrize("side", ["laptop", "builder"])
def test_a_remote_build_uses_the_values_and_keeps_no_secret(
    workshop, open_remote_builder, side, monkeypatch
) -> None:
    state = workshop.base / "state"
    application = write_plan(
        workshop, side, SECRET_TABLE, Dockerfile=SECRET_DOCKERFILE, login="hidden-login"
    )
    with open_remote_builder(application, side) as builder:  # The agent lacks the variables.
        monkeypatch.setenv("TOKEN", "hidden-login-token")
        releases = []
        for url in ("remote", "", "remote"):  # The tests share the cache of layers.
            monkeypatch.setenv("URL", url)
            releases.append(builder.build_application())
    assert releases[0] == releases[2] != releases[1]
    files = filter(Path.is_file, state.rglob("*"))
    assert not [path for path in files if b"hidden-login" in path.read_bytes()]


@pytest.mark.parametrize("parent", ["projects", ".local"])
def test_an_engine_gets_no_path_that_a_snap_cannot_open(workshop, tools, tmp_path, parent) -> None:
    plan = write_plan(workshop, "snap", 'dockerfile = "Dockerfile"', Dockerfile="FROM scratch\n")
    application = shutil.copytree(plan, tmp_path / parent / "snap")
    (docker := tmp_path / "docker").write_text(
        '#!/bin/sh\n[ "$2" = build ] || exit 0\nfor a; do :; done\necho $PWD $a >~/log; exit 1'
    )
    docker.chmod(0o755)
    environ = {"HOME": str(tmp_path), "PATH": f"{tmp_path}:{tools['PATH']}"}
    with pytest.raises(BuildError):
        build(workshop, application, tools | environ | {"STEAD_IMAGE_BUILDER": "docker"})
    for path in map(Path, (tmp_path / "log").read_text().split()):
        assert not str(path.relative_to(tmp_path)).startswith(".")
        assert not path.exists()


def generate_layers(rng: random.Random) -> list[bytes]:
    """Return layers whose members collide often. Each member's parent directory exists."""
    image, layers = FlatImage([]), []
    for number in range(4):
        members = []
        for step in range(14):
            entries = dict(image.tree.walk())
            parents = [
                path
                for path in entries
                if (node := image.tree.find(path)) and node.children is not None
            ]
            parent, name = rng.choice([".", *parents]), rng.choice("abcdef")
            path = f"{parent}/{name}"
            replaced = f"{image.tree.resolve(parent)}/{name}".lstrip("/")
            others = [other for other in entries if not other.startswith(replaced)]
            files = [other for other in others if entries[other].type == tarfile.REGTYPE]
            attributes = {"uid": rng.randrange(3), "mode": rng.choice([0o700, 0o755, 0o1777])}
            choices = [
                file(path, rng.randbytes(3), **attributes),
                *[directory(path, **attributes)] * 2,
            ]
            choices += [hard_link(path, other) for other in files[:1]]
            # A link sorts after its target, which rules out loops.
            choices += [symlink(path, f"/{top}") for top in "ab" if top < replaced[0]]
            if step < 2:
                choices = [file(f"{parent}/.wh.{name}"), file(f"{parent}/.wh..wh..opq")]
            members.append(rng.choice(choices))
            image.tree.apply(members[-1][0], number)
        layers.append(make_layer(*members))
    return layers


def describe_tree(root: Path) -> dict[Path, tuple]:
    entries = {}
    for parent, directories, files in os.walk(root):
        for path in (Path(parent, name) for name in (*directories, *files)):
            status = path.lstat()
            content = path.readlink() if path.is_symlink() else path.is_dir() or path.read_bytes()
            entries[path.relative_to(root)] = (
                status.st_mode,
                status.st_uid,
                status.st_nlink,
                content,
            )
    return entries


@pytest.mark.parametrize("seed", scale_seeds(range(30)))
def test_flattening_gives_the_same_tree_as_umoci(tools, tmp_path, seed) -> None:
    layers, layout = generate_layers(random.Random(seed)), Layout()
    name = {"annotations": {"org.opencontainers.image.ref.name": "latest"}}
    layout.write(tmp_path / "layout.tar", layout.add_image(layers, {}) | name)
    with (tmp_path / "ours.tar").open("wb") as sink:
        FlatImage(map(io.BytesIO, layers)).write(sink)
    for stem in ("layout", "ours"):
        (tmp_path / stem).mkdir()
        run("tar", "-xf", f"{stem}.tar", "-C", stem, cwd=tmp_path)
    run("umoci", "raw", "unpack", "--image", "layout", "theirs", cwd=tmp_path, env=tools)
    assert describe_tree(tmp_path / "ours") == describe_tree(tmp_path / "theirs")
