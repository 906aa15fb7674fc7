"""The [image] table, and how it is combined with an image's configuration."""

import pytest

from builder.image.core.configuration import add_probes, build_settings, choose_port, resolve_user
from builder.image.core.documents import Healthcheck, RunConfig
from builder.image.engine import find_engine
from builder.plan.plan_toml import read_plan
from steadlib.errors import NotFoundError, PlanError
from tests.support.builder.image_layers import merge_layers
from tests.support.packages.oci_archive import file, symlink

PLAN = '[package]\nname = "a"\nversion = "1"\n[exports]\nport = "port"\n[image]\narchive = "a"\n'


def configure(text="", **fields):
    """Return the settings and the service for extra plan `text` and the image's config `fields`.

    In the image, /data is a symlink to /srv/data, and /app/db is a regular file.
    """
    plan, config = read_plan(PLAN + text, thing="plan"), RunConfig(**fields)
    image = merge_layers([symlink("data", "srv/data"), file("app/db")])
    settings = build_settings(plan, config, image.tree, image.read_text, root_digest="0")
    return settings, add_probes(plan.service, (), config, settings)


@pytest.mark.parametrize(
    ("user", "expected"),
    [
        ("", (0, 0, (), "/")),
        ("www", (33, 34, (50,), "/www")),
        ("33", (33, 34, (50,), "/www")),
        ("www:staff", (33, 50, (), "/www")),
        ("1000", (1000, 0, (), "/")),
    ],
)
def test_users_are_resolved_in_the_image(user, expected) -> None:
    """The result is (UID, GID, supplementary groups, home directory)."""
    assert (
        resolve_user(user, passwd="www:x:33:34::/www:/bin/sh\n", group="staff:x:50:a,www\n")
        == expected
    )


@pytest.mark.parametrize(
    "text",
    [
        'reference = "a"',  # The plan already names an archive.
        'target = "a"',  # A build target needs a Dockerfile.
        'user = "missing"',
        'user = "70000"',  # The ID is outside the container's range.
        'volumes = ["data"]',  # The path is not absolute.
        'volumes = ["/run/docker.sock"]',
        "ports = { a = 80, b = 0 }",
        '[steps]\nbuild = "make"',
        '[service]\nuser = "root"',
        '[service]\nlisten = "8080"',
        '[service]\ndata = ["app/x/"]',
        "[service.ready]\nnotify = true",
    ],
)
def test_settings_that_cannot_work_are_refused(text) -> None:
    with pytest.raises(PlanError):
        configure(text)


def test_volumes_are_resolved_merged_and_cancelled() -> None:
    """/data/uploads merges into /data, `disposable` cancels /cache, and /sys is ignored."""
    text = 'volumes = ["/data/uploads", "/app/db"]\ndisposable = ["/cache"]'
    settings, _ = configure(text, volumes=dict.fromkeys(["/data/", "/cache", "/sys/fs/cgroup"]))
    assert (settings.volumes, settings.data_files) == (("/srv/data",), ("/app/db",))


@pytest.mark.parametrize(
    ("ports", "expected"), [([], 0), ([443, 80], 80), ([22, 4567], 4567), ([9443, 9000], 9000)]
)
def test_the_plain_http_port_is_preferred(ports, expected) -> None:
    assert choose_port(ports) == expected


def test_a_healthcheck_keeps_its_limits_but_not_a_long_interval() -> None:
    # Docker stores durations in nanoseconds.
    check = Healthcheck(
        ("CMD", "ok", "{{a}}"),
        interval=300 * 10**9,
        timeout=7 * 10**9,
        start_period=600 * 10**9,
        retries=5,
    )
    _, service = configure(healthcheck=check)
    # The interval is capped at 30 s, and the timeout gains 3 s for entering the container.
    assert service.health.numbers == {"interval_s": 30, "timeout_s": 10, "failures": 5}
    assert service.ready.numbers["deadline_s"] > 600
    assert "{{" not in service.health.target
    # A health check in the plan overrides the image's.
    _, service = configure('[service.health]\nhttp = "http://localhost/"', healthcheck=check)
    assert (service.ready.kind, service.health.kind) == ("tcp", "http")


def test_a_docker_client_without_an_engine_is_no_builder(tmp_path) -> None:
    (tmp_path / "docker").symlink_to("/bin/false")
    with pytest.raises(NotFoundError):
        find_engine({"PATH": str(tmp_path)})
    (tmp_path / "buildah").symlink_to("/bin/true")
    assert find_engine({"PATH": str(tmp_path)}).name == "buildah"


@pytest.mark.parametrize("redirection", ["", ">&2"])
def test_a_stopped_docker_is_reported_with_its_own_error(tmp_path, redirection) -> None:
    (tmp_path / "docker").write_text(
        f"#!/bin/sh\necho ERROR: no daemon {redirection}\necho errors pretty printing >&2\nexit 1"
    )
    (tmp_path / "docker").chmod(0o755)
    with pytest.raises(NotFoundError, match="no daemon"):
        find_engine({"PATH": str(tmp_path)})
