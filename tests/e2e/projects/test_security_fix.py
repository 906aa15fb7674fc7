"""Follow the guide on security fixes in a fleet, with real builds of OpenSSL.

Requests pass through nginx, which is not affected, and then through `front`, `api` and the image
`pages`. The image only lists OpenSSL in its package database.
"""

import json
import shutil

import pytest

from tests.support.builder.workshop import Workshop
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import file
from tests.support.paths import PROJECT
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]

WHERE = ("pkg", "where", "openssl>=3.5,<3.5.1", "--json")
BACKENDS = {"nginx": "front", "front": "api", "api": "pages", "pages": ""}
PROBES = """
service.ready = { http = "http://{{sys.ip}}:{{cfg.port}}/health", interval_s = 0.5 }
exports.port = "port"
"""
RELAY_PLAN = """
package.deps = ["conda:python/3.12", "conda:openssl/3.5.0"]
service.run = "python {{pkg.svc_config_path}}/relay.py {{pkg.svc_config_path}}/backends"
binds.backend = ["port"]
"""
RELAY = """
import http.server, pathlib, ssl, sys, urllib.request

class Relay(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = ssl.OPENSSL_VERSION.split()[1].encode()
        if self.path == "/":
            url = pathlib.Path(sys.argv[1]).read_text().split()[0]
            body += b" " + urllib.request.urlopen(url, timeout=20).read()
        self.send_response(200)
        self.end_headers()
        self.wfile.write(body)

http.server.ThreadingHTTPServer(("", {{cfg.port}}), Relay).serve_forever()
"""
RELAY_FILES = {
    "config/relay.py": RELAY,
    "config/backends": "{{#each bind.backend.members}}http://{{sys.ip}}:{{cfg.port}}/ {{/each}}",
    "hooks/reconfigure": "#!/bin/sh\n",
}


def write_plan(directory, port, plan, files):
    package = f'package.name = "{directory.name}"\npackage.version = "1"\n'
    files = {"plan.toml": package + plan + PROBES, "default.toml": f"port = {port}\n", **files}
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def write_image(laptop, version):
    status = (
        f"Package: libssl3\nStatus: install ok installed\nSource: openssl\nVersion: {version}-1\n"
    )
    database = file("var/lib/dpkg/status", status.encode())
    write_application(laptop.folder / "pages/image.tar", version, database)


def write_repository(laptop, hosts):
    """Write the fleet file, and plans whose locks predate the fix."""
    write_plan(laptop.folder / "pages", 8003, 'image.archive = "image.tar"', {})
    write_image(laptop, "3.5.0")
    for name, port in (("front", 8001), ("api", 8002)):
        write_plan(laptop.folder / name, port, RELAY_PLAN, RELAY_FILES)
    laptop.run("plan", "pin", "front")
    shutil.copy(laptop.folder / "front/conda.lock", laptop.folder / "api")
    for path in (*laptop.folder.glob("*/plan.toml"), *laptop.folder.glob("*/conda.lock")):
        path.write_text(path.read_text().replace("conda:openssl/3.5.0", "conda:openssl/3.5"))
    (laptop.folder / "acme.pub").write_text(laptop.run("origin", "key", "export", "acme").stdout)
    lines = [
        'fleet = { name = "shop", origin_keys = ["acme.pub"], users = ["nginx"] }',
        'config."nginx.default" = { listen = "*" }',
        f'hosts."{hosts[0]}" = ["depot", "proxy", "web"]',
        *(f'hosts."{host}" = ["web"]' for host in hosts[1:]),
    ]
    for name, backend in BACKENDS.items():
        lines += [
            f'[service.{name}]\nident = "acme/{name}"\nupdate_strategy = "rolling"',
            f"roles = {['proxy' if name == 'nginx' else 'web']}",
            f"binds = {[f'backend:{backend}.default'] if backend else []}",
            *(['publish = ["8080=any"]'] if name == "nginx" else []),
        ]
    (laptop.folder / "fleet.toml").write_text("\n".join(lines))


def publish(laptop):
    laptop.run("pkg", "build", "--all")
    laptop.run("pkg", "upload", *map(str, laptop.folder.glob("results/*.hart")), "--channel=stable")


def await_answer(laptop, hosts):
    """Return the first answer that lists the three services on exactly these hosts."""

    def search():
        result = laptop.run(*WHERE, code=None)
        assert result.returncode or not hosts, "the search found nothing too early"
        answer = json.loads(result.stdout or "{}")
        found = sorted(service["host"] for service in answer.get("services", []))
        return found == sorted(hosts * 3) and answer

    return until(f"the search lists {hosts}", search, within_s=900, interval_s=10)


def test_a_fix_reaches_a_host_that_was_off_without_a_failed_request(lab, ann, tmp_path):
    first, _, last = hosts = lab.boot(3)
    ann.folder = ann.home / "shop"
    shutil.copytree(Workshop(tmp_path).keys.path, ann.home / "root/cache/keys")
    ann.env |= {
        "STEAD_ROOT": str(ann.home / "root"),
        "STEAD_ORIGIN": "acme",
        "STEAD_PACKAGE_FORMAT": "stead",
    }
    write_repository(ann, hosts)
    ann.run("apply", "fleet.toml", "--wait=0")
    ann.run("pkg", "build", str(shutil.copytree(PROJECT / "plans/nginx", ann.home / "nginx")))
    publish(ann)
    ann.run("apply", "fleet.toml")
    answer = await_answer(ann, ["web1", "web2", "web3"])
    assert answer["rebuild"] == ["acme/api", "acme/front", "acme/pages"]
    advisory = (PROJECT / "tests/vectors/advisories/PYSEC-2023-62.json").read_text()
    audit = "cat >advisory.json; stead pkg audit acme/api --database advisory.json --json"
    result = lab.run(last, audit, advisory)  # The host's bundle can run an audit.
    assert json.loads(result.stdout)["checked"]

    lab.run_checked(last, "systemctl stop stead; sync")
    lab.power_off(last)
    ann.run("plan", "pin", "--all")
    write_image(ann, "3.5.1")
    with lab.send_requests(first, "shop.test:8080", secure=False) as responses:
        publish(ann)
        assert await_answer(ann, ["web3"])["unreported_hosts"] == ["web3"]
        lab.power_on(last)
        await_answer(ann, [])
    ann.run(*WHERE)
    print(f"{len(responses)} responses: {set(responses)}")
    assert all(response.count("3.5.") == 3 for response in responses), set(responses)
    assert responses[0] == "3.5.0 3.5.0 3.5.0"
    assert "3.5.0" not in responses[-1]
