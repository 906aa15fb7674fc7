"""Run the commands in the manual's guides to building and testing plans, and check the results.

Code blocks are looked up by section heading. `checks` maps a heading to shell commands that run
after that section's commands. Exit code 12 means that a check failed.
"""

import socket
from pathlib import Path

import pytest

from tests.support.guides import add_checks, read_blocks, run_script, write_file

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]
CREATE_KEY = "export STEAD_ROOT=~/stead-root STEAD_ORIGIN=acme\nstead origin key generate acme\n"
# A periodic check for drift could repair a file that a test has damaged.
START_SUPERVISOR = """
stead sup run --own-user --verify-period=0 > ~/sup.log 2>&1 &
stead sup status --wait 60
"""
APPLICATION = """#!/usr/bin/python3
import argparse, os
from http.server import BaseHTTPRequestHandler, HTTPServer

parser = argparse.ArgumentParser()
parser.add_argument("--version", action="version", version="1.4")
parser.add_argument("--port", type=int, default=int(os.environ.get("PORT", "8080")))
parser.add_argument("--title", default="Hello")
options = parser.parse_args()

class Page(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(b"ok" if self.path == "/healthz" else options.title.encode())

HTTPServer(("127.0.0.1", options.port), Page).serve_forever()
"""
SERVICE_PLAN = """
[package]
name = "NAME"
version = "1.4"
bin_dirs = ["bin"]
[[source]]
folder = "src"
[steps]
install = 'install -D web "$out/bin/web"'
[service]
run = "{{sh pkg.path}}/bin/web --port {{sh cfg.port}} --title {{sh cfg.title}}"
[service.ready]
http = "http://127.0.0.1:{{cfg.port}}/ready"
[exports]
port = "port"
[binds_optional]
redis = ["port"]
"""


@pytest.fixture
def port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def test_the_generated_and_the_edited_plan_serve_the_application(tmp_path: Path, port: int) -> None:
    toml = read_blocks("guides/write-a-plan.md", "toml")
    sections = read_blocks("guides/write-a-plan.md", "sh")
    version_functions = sections.pop("Set the version from Git or a file")
    copy_hook = sections.pop("Change the location or permissions of a config file")
    edited_plan = (
        '[package]\nname = "web"\nversion = "2"\n[[source]]\nfolder = "."\n'
        + toml["Change the build steps"]
        + toml["Set the start command"]
        + toml["Add a health check"]
    )
    edit = (
        write_file("habitat/plan.toml", edited_plan)
        + write_file("habitat/default.toml", toml["Add a configuration value"])
        + write_file("habitat/config/web.conf", "level {{cfg.log_level}}\n")
        + write_file("habitat/hooks/init", copy_hook)
        + write_file("Makefile", "web:\n\tsed s/Hello/Edited/ app.py > web && chmod +x web\n")
        + """sed -i 's/"properties": {/&"log_level": {},/' habitat/config.schema.json\n"""
    )
    checks = {
        "Generate the plan": "grep app.py habitat/plan.toml",
        "Build and run the package": f"""
            grep /healthz habitat/plan.toml
            {START_SUPERVISOR}
            stead pkg install results/acme-web-*.hart
            stead svc load acme/web --wait 60
            test "$(curl -s http://127.0.0.1:8080/)" = Hello
            {edit}
        """,
        "Validate the plan": """
            grep -qx 'level info' ~/shown
            stead pkg build --load
            test "$(curl -s http://127.0.0.1:8080/)" = Edited
            test "$(stat -c %a "$STEAD_ROOT/svc/web/var/web.conf")" = 600
        """,
        "Edit hooks and templates without rebuilding": """
            sed -i 's/ --port/ --title Draft&/' ../web-dev/hooks/run
            stead svc restart web --wait 60
            test "$(curl -s http://127.0.0.1:8080/)" = Draft
            stead sup term
        """,
    }
    script = write_file("web/app.py", APPLICATION) + "cd web\n"
    script += add_checks(sections, checks)
    shell_plan = "pkg_name=tool\ndo_build() { :; }\ndo_install() { :; }\n" + version_functions
    script += write_file("../tool/plan.sh", shell_plan) + write_file("../tool/VERSION", "3.1\n")
    script += "cd ../tool\nstead pkg build\nls results/acme-tool-3.1-*.hart\n"
    # Packaging Python itself takes minutes and needs a package index.
    script = script.replace("stead plan init", "stead plan init --host-runtime")
    run_script(script.replace("8080", str(port)), tmp_path)


def test_the_checks_pass_for_a_good_service_and_fail_for_a_bad_one(
    tmp_path: Path, port: int
) -> None:
    toml = read_blocks("guides/test-a-plan.md", "toml")
    sections = read_blocks("guides/test-a-plan.md", "sh")
    script = CREATE_KEY
    for name in ("web", "redis"):
        script += write_file(f"{name}/plan.toml", SERVICE_PLAN.replace("NAME", name))
        script += write_file(f"{name}/src/web", APPLICATION)
        script += write_file(f"{name}/default.toml", f'port = {port}\ntitle = "Our shop"\n')
    script += write_file("web/config/web.conf", "port {{cfg.port}}\n")
    script += write_file("web/tests/checks.toml", toml["Write checks"])
    script += write_file("web/tests/cache.checks.toml", toml["Test another configuration"])
    script += write_file("web/tests/smoke", sections.pop("Add a test script"))
    checks = {
        "Run the tests": """
            sed -i s/1.4/0.9/ web/src/web
            exits_with 12 stead plan test web
            sed -i s/0.9/1.4/ web/src/web
        """,
        "Test another configuration": "chmod +x web/tests/smoke",
        "Run the tests in CI": f"""
            grep -q smoke report.xml
            grep -q cache report.xml
            exits_with 1 grep '<failure' report.xml
            {START_SUPERVISOR}
            stead pkg install results/acme-web-*.hart
            stead svc load acme/web --wait 60
        """,
        "Check a deployed service": """
            echo damaged > "$STEAD_ROOT/svc/web/config/web.conf"
            exits_with 12 stead verify web --checks
            stead sup term
        """,
    }
    run_script(script + add_checks(sections, checks), tmp_path)


def test_multi_plan_commands_build_the_documented_packages(tmp_path: Path) -> None:
    """Each command starts without a cache, on a branch that changes a library."""
    script = "git init -q -b main project\ncd project\n"
    for name, deps in (("lib", []), ("app", ["acme/lib"]), ("other", [])):
        script += write_file(f"plans/{name}/src/text", "old")
        script += write_file(
            f"plans/{name}/plan.toml",
            f'[package]\nname = "{name}"\nversion = "1"\ndeps = {deps}\n'
            '[[source]]\nfolder = "src"\n[steps]\ninstall = "cp text $out/"\n',
        )
    script += """
        git add .; git commit -qm first; git switch -qc feature
        echo new > plans/lib/src/text; git commit -qam second
    """
    commands = read_blocks("reference/building.md", "sh")["Building multiple plans"].splitlines()
    # These are the packages that each of the three documented commands must build.
    expected = ("app lib other", "app lib", "app lib other")
    for number, (command, names) in enumerate(zip(commands, expected, strict=True)):
        script += f"""
            {CREATE_KEY.replace("stead-root", f"root{number}")}
            {command}
            test "$(ls results/*.hart | cut -d- -f2 | uniq | xargs)" = "{names}"
            stead pkg install --offline results/acme-app-*.hart
            grep -x new "$STEAD_ROOT"/pkgs/acme/lib/1/*/text
            rm -r results
        """
    run_script(script, tmp_path)
