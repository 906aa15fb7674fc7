"""Build, deploy and update a Dockerfile with real Docker and Podman."""

import shutil

import pytest

from tests.support.builder.engines import ENGINES, run_engine
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.packages.image_application import make_application_layer

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]

DOCKERFILE = """\
FROM scratch
ADD root.tar /
WORKDIR /app
COPY word .
RUN echo "built $(cat word)" >version && chown 33:44 version
EXPOSE 80
STOPSIGNAL SIGQUIT
CMD ["perl", "server.pl"]
"""


@pytest.mark.parametrize("name", ENGINES)
def test_an_engine_builds_a_deployment_and_its_update(name, ann, lab, tmp_path):
    (host,) = lab.boot(1)
    lab.point_dns(DOMAIN, host)
    ann.create("greeter", FAST_ROLLOUT)
    shutil.rmtree(ann.folder / "habitat")
    (ann.folder / "root.tar").write_bytes(make_application_layer("unbuilt"))
    (ann.folder / "Dockerfile").write_text(DOCKERFILE)
    (ann.folder / "word").write_text("one")
    ann.commit()
    with run_engine(name, tmp_path / "engine", ann.home) as client:
        ann.env["PATH"] = f"{client.parent}:{ann.env['PATH']}"
        ann.env["STEAD_IMAGE_BUILDER"] = client.name
        ann.run("up", f"--host={host}", f"--domain={DOMAIN}")
        assert fetch_pages(lab, [host]) == {"built one"}
        ann.commit("word", "one", "two")
        with lab.send_requests(host, DOMAIN) as responses:
            ann.run("up")
    assert set(responses) == {"built one", "built two"}
    assert ann.run("run", "stat", "-c", "%u:%g", "version").stdout.strip() == "33:44"
