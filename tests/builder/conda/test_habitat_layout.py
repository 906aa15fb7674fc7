"""The replacement of a `core` package works like the original in a plan.sh and its service."""

import hashlib
import io
import json
import subprocess
import tarfile
import tomllib
from pathlib import Path

import pytest
from msgspec.structs import replace

from builder.conda.core.habitat_defaults import DEFAULTS
from hart.installed.relocation import restore_originals
from hart.installed.tree import InstalledTree
from hart.root import Root
from steadlib.errors import TrustError
from tests.support.builder.conda_mirror import render_plan_sh

pytestmark = pytest.mark.slow


def build(workshop, text, **files):
    return workshop.install(workshop.build(workshop.plan(text, file="plan.sh", **files)))


def run(*command, cwd):
    return subprocess.run(command, cwd=cwd, check=True, capture_output=True, text=True).stdout


@pytest.mark.parametrize(
    ("tools", "line", "expected"),
    [
        ("core/go", "", "0"),
        ("core/go", "export CGO_ENABLED=1", "1"),
        ("core/go", "do_setup_environment() { set_buildtime_env CGO_ENABLED 1; }", "1"),
        ("core/go conda:gcc", "", ""),
        ("conda:go", "", ""),
    ],
)
def test_go_uses_cgo_only_with_a_compiler(mirror, workshop, tools, line, expected):
    for name in ("go", "gcc", "binutils"):
        mirror.add(name, "1.0")
    install = 'printf %s "$CGO_ENABLED" >"$pkg_prefix/value"'
    app = build(workshop, render_plan_sh("conda:tool", tools, install=install, line=line))
    assert (app.path / "value").read_text() == expected


def test_the_path_of_go_is_its_goroot(mirror, workshop):
    mirror.add("go", "1.0", files={"go/bin/go": "", "go/VERSION": "go1.0"})
    install = 'cp "$(pkg_path_for core/go)/VERSION" "$pkg_prefix/release"'
    app = build(workshop, render_plan_sh("conda:tool", "core/go", install=install))
    assert (app.path / "release").read_text() == "go1.0"


def test_callbacks_may_use_the_habits_of_a_studio(mirror, workshop):
    mirror.add("nodejs", "22.1", files={"bin/node": "#!/bin/sh\necho from node\n"})
    install = """
        install -D /bin/true ~/.local/bin/installed-tool && installed-tool
        cd "$pkg_prefix" && echo '#!/usr/bin/node' >script && ln -s script link
        fix_interpreter link core/node bin/node
        hab pkg binlink core/node && hab pkg exec core/node node >output
        chown -R hab:hab .
    """.replace(" && ", "; ")
    app = build(workshop, render_plan_sh("core/node", install=install))
    assert (app.path / "output").read_text() == "from node\n"
    assert (app.path / "link").is_symlink()
    assert str(app.metadata.deps[0]) in (app.path / "script").read_text()


def test_only_core_nginx_keeps_its_files_in_the_services_directory(mirror, workshop):
    files = {"sbin/nginx": '#!/bin/sh\necho "$@"\n', "etc/nginx/mime.types": "types {}"}
    mirror.add("nginx", "1.0", files=files)
    replaced, plain = (
        workshop.root.package(build(workshop, render_plan_sh(name)).metadata.deps[0])
        for name in ("core/nginx", "conda:nginx")
    )
    service = workshop.root.service("site")
    service.mkdir(parents=True)
    assert run(plain / "sbin/nginx", "-t", cwd=service) == "-t\n"
    output = run(replaced / "bin/nginx", "-g", "daemon off;", cwd=service)
    assert f"-p {service}/var/.nginx -c {service}/config/nginx.conf" in output
    assert output.endswith("daemon off;\n")
    assert str((service / "var/.nginx/var/log/nginx/access.log").readlink()) == "/dev/stdout"
    assert (replaced / "config/mime.types").read_text() == "types {}"


def test_a_copy_of_python_2_finds_its_library(mirror, workshop):
    mirror.add("python", "2.7", files={"lib/libpython2.7.so.1.0": "", "lib/libssl.so": ""})
    mirror.add("pip", "1")
    mirror.add("libxcrypt", "4.4")
    app = build(workshop, render_plan_sh("core/python2"))
    directory = Path(app.metadata.runtime_environment["LD_LIBRARY_PATH"])
    assert [path.name for path in directory.iterdir()] == ["libpython2.7.so.1.0"]


def test_a_deployments_package_works_under_another_root(mirror, workshop, tmp_path):
    install = """
        cd "$pkg_prefix"
        printf '%s\\n' "$(pkg_path_for tool)" "$pkg_svc_data_path" /hab/svc/app/static >paths
        printf '\\177ELF\\0%s\\0end' "$pkg_prefix/share" >binary
        ln -s "$(pkg_path_for tool)/bin/tool" link
    """
    plan = workshop.plan(render_plan_sh("conda:tool", install=install), file="plan.sh")
    built = workshop.build(plan, is_for_other_root=True)
    host = InstalledTree(Root(tmp_path / "h"))
    (tool_archive,) = workshop.root.artifacts.glob("*conda-tool*.hart")
    tool, app = (host.install(file, workshop.keys.public) for file in (tool_archive, built.path))
    service = host.root.service("app")
    assert (app.path / "paths").read_text() == f"{tool.path}\n{service}/data\n{service}/static\n"
    assert f"\0{app.path}/share\0".encode() in (app.path / "binary").read_bytes()
    assert (app.path / "link").readlink() == tool.path / "bin/tool"
    with restore_originals(app.path, app.metadata) as locate:
        assert locate("paths").read_text().startswith("/hab/pkgs/")


def test_the_node_scaffolding_packages_an_application(mirror, workshop):
    for name in ("jq", "git", "tar", "bash", "coreutils", "gawk", "grep", "sed"):
        mirror.add(name, "1.0", files={f"share/{name}": ""})  # The machine's programs run.
    npm = "#!/bin/sh\nmkdir -p node_modules/left-pad\n"
    for version in ("18.1", "22.1"):
        mirror.add("nodejs", version, files={"bin/npm": npm})
    manifest = {"scripts": {"start": "printenv GREETING"}, "engines": {"node": "18.x"}}
    text = "pkg_name=app\npkg_version=1\npkg_scaffolding=core/scaffolding-node\n"
    text += "declare -A scaffolding_env=([GREETING]=hello)\n"
    plan = workshop.plan(text, file="plan.sh")
    (plan / "package.json").write_text(json.dumps(manifest))
    (plan / "default.toml").write_text("[own]\nkey = 1\n")
    app = workshop.install(workshop.build(plan))
    assert tomllib.loads(app.metadata.default_config) == {
        "node_env": "production",
        "own": {"key": 1},
        "app": {"port": 8000},
    }
    assert (app.path / "app/node_modules/left-pad").is_dir()
    assert run(app.path / "bin/app-web", cwd=app.path) == "hello\n"
    assert '"nodejs-18.1' in (plan / "conda.lock").read_text().replace("linux-64/", "")


@pytest.mark.parametrize("is_genuine", [True, False])
def test_tomcat_comes_from_maven_with_its_checksum(mirror, workshop, monkeypatch, is_genuine):
    mirror.add("coreutils", "1.0")
    archive = workshop.base / "tomcat.tar.gz"
    with tarfile.open(archive, "w:gz") as packed:
        packed.addfile(tarfile.TarInfo("apache-tomcat/bin/catalina.sh"), io.BytesIO())
    if is_genuine:
        entry = DEFAULTS["tomcat8"]
        pinned = replace(entry.archive, sha256=hashlib.sha256(archive.read_bytes()).hexdigest())
        monkeypatch.setitem(DEFAULTS, "tomcat8", replace(entry, archive=pinned))
    maven = workshop.base / "tools/mvn"
    maven.parent.mkdir()
    maven.write_text(f"#!/bin/sh\ncp {archive} .\n")
    maven.chmod(0o755)
    environ = dict(workshop.options.environ)
    environ["PATH"] = f"{maven.parent}:{environ['PATH']}"
    install = 'test -x "$(pkg_path_for core/tomcat8)/tc/bin/catalina.sh"'
    plan = workshop.plan(render_plan_sh("core/tomcat8", install=install), file="plan.sh")
    if is_genuine:
        workshop.build(plan, environ=environ)
    else:
        with pytest.raises(TrustError):
            workshop.build(plan, environ=environ)


def test_a_root_service_needs_neither_chpst_nor_hab_on_its_host(mirror, workshop):
    mirror.add("nginx", "1.0")
    app = build(
        workshop,
        render_plan_sh("core/nginx core/sudo", line="pkg_svc_user=root"),
        hooks__run="#!/bin/sh\nexec chpst -u root:hab echo started\n",
        **{"config__nginx.conf": "user hab hab;\ndaemon off;\n"},
    )
    hook = (app.path / "hooks/run").read_text().replace("{{pkg.path}}", str(app.path))
    assert run("sh", "-c", hook, cwd=app.path) == "started\n"
    assert (app.path / "config/nginx.conf").read_text().split() == ["daemon", "off;"]


def test_an_old_python_links_extensions_with_the_compilers_own_sysroot(mirror, workshop):
    for name, version in (("python", "3.7.12"), ("pip", "1"), ("libxcrypt", "4.4")):
        mirror.add(name, version)
    install = 'printf %s "$LDSHARED" >"$pkg_prefix/value"'
    app = build(workshop, render_plan_sh("core/python37", install=install))
    assert (
        f"-L{workshop.root.package(app.metadata.deps[0])}/lib" in (app.path / "value").read_text()
    )
