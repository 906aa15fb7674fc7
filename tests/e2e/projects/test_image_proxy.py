"""Test what the reverse proxy does for an image in place of an nginx container."""

import pytest

from tests.support.lab.deployments import DOMAIN
from tests.support.lab.image_project import create_project
from tests.support.packages.image_application import write_application
from tests.support.packages.oci_archive import file, symlink

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
SETTINGS = """[image]
volumes = ["/media"]
static = { "/static" = "/app/static", "/media/" = "/media/" }
"""
SETUP = "SETUP=rm -f static/deleted.css"


def test_static_files_come_from_the_image_its_start_and_its_volumes(ann, lab):
    (host,) = lab.boot(1, with_disk=True)
    names = ("built.css", "deleted.css", ".env", "index.php", "docs/index.html")
    members = [file("app/secret", b"s"), *(file(f"app/static/{name}", b"built") for name in names)]
    members += [symlink("app/static/link", "../secret"), file("app/static/key", b"k", mode=0o600)]
    create_project(ann, "", *members, Env=[SETUP])
    ann.stead("plan", "init", "--image=image.tar")
    ann.commit("habitat/plan.toml", "[image]\n", SETTINGS)
    lab.point_dns(DOMAIN, host)
    ann.stead("up", f"--host={host}", f"--domain={DOMAIN}")
    ann.stead("run", "sh", "-c", "printf uploaded >/media/photo")

    def get(*paths):
        return [lab.get(host, DOMAIN, path) for path in paths]

    assert get("/static/built.css", "/static/docs/", "/media/photo") == [*["built"] * 2, "uploaded"]
    for name in ("deleted.css", ".env", "index.php", "link", "key", "%2e%2e/secret", "docs", ""):
        assert get(f"/static/{name}") == ["one"], name  # The application has responded.
    assert ann.run("run", "printenv", "FORWARDED_ALLOW_IPS").stdout.strip() == "*"

    changed = file("app/static/built.css", b"rebuilt")
    variables = ["SETUP=printf collected >static/collected.css", "FORWARDED_ALLOW_IPS=10.0.0.1"]
    write_application(ann.folder / "image.tar", "two", changed, Env=variables)
    ann.commit()
    with lab.send_requests(host, DOMAIN, "/static/built.css") as responses:
        ann.stead("up")
    assert set(responses) == {"built", "rebuilt"}
    assert get("/static/collected.css", "/media/photo") == ["collected", "uploaded"]
    assert ann.run("run", "printenv", "FORWARDED_ALLOW_IPS").stdout.strip() == "10.0.0.1"
    assert ann.json("status")["problems"] == []
