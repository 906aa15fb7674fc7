"""Tests of the conversion of Compose's model. `unread` lists the parts that Stead cannot use."""

import pytest

from builder.detect.compose_file import (
    Build,
    Mount,
    PublishedPort,
)
from builder.detect.compose_selection import Selection
from builder.detect.docker_and_procfile.compose_model import KEYS, convert_model
from builder.detect.docker_and_procfile.compose_variables import EnvFiles
from builder.detect.docker_and_procfile.interpolation import interpolate
from tests.support.builder.sample_applications import make_application

pytestmark = pytest.mark.usefixtures("compose_program")


def parse_service(definition, **texts):
    """Parse one service. `texts` holds additional files."""
    texts["compose.yml"] = f"services:\n  web: {{{definition}}}\n"
    return make_application(texts).compose.services["web"]


@pytest.mark.parametrize(
    ("key", "text", "value"),
    [
        ("build", "./", Build()),
        ("build", "{target: t, args: ['A=${A:-1}']}", Build(target="t", args={"A": "1"})),
        ("ports", "['[::1]:${P:-81}:80']", [PublishedPort(target=80, published="81")]),
        (
            "ports",
            "!override [{target: 53, protocol: udp}]",
            [PublishedPort(target=53, published="", protocol="udp")],
        ),
        ("ports", "!reset []", []),
        ("volumes", "['s:/a/', /b]", [Mount("/a", source="s"), Mount("/b")]),
        (
            "volumes",
            "['${D:?}:/a:z,ro']",
            [Mount("/a", source="${D:?}", kind="bind", is_read_only=True)],
        ),
        ("volumes", "['./a:/a:${M:-ro}']", [Mount("/a", "./a", "bind", is_read_only=True)]),
        ("volumes", "['${S:-data}:/a:z,${M:-ro}']", [Mount("/a", "data", is_read_only=True)]),
        ("volumes", "['data:/a:${M:-rw}']", [Mount("/a", "data")]),
        ("volumes", "['data:/a${M:-:ro}']", [Mount("/a", "data", is_read_only=True)]),
        ("volumes", "[{type: tmpfs, target: /a}]", [Mount("/a", kind="tmpfs")]),
        ("command", "sh -c 'echo $$SET'", ("sh", "-c", "echo $SET")),
        ("entrypoint", "''", ()),
        ("healthcheck", "{test: a b}", ("/bin/sh", "-c", "a b")),
        ("healthcheck", "{test: [NONE]}", ()),
        ("image", "'${NO:-${NO-a}}${NO:+c}'", "a"),
        ("restart", "no", "no"),
        ("privileged", "true", True),
    ],
)
def test_a_key_is_read_in_each_form(key, text, value):
    service = parse_service(f"{key}: {text}")
    assert (getattr(service, key), service.unread) == (value, [])


def test_variables_are_merged_from_files_and_extended_services():
    """The service's own values override the extended service's, which override the env file."""
    service = parse_service(
        "environment: {A: own, D: , E: $NO}, extends: {file: base, service: b}, env_file: vars",
        base="services: {b: {environment: [A, B=base]}}",
        vars="B=file\nC=file",
    )
    assert service.environment == {"A": "own", "B": "base", "C": "file", "D": "", "E": "$NO"}
    assert service.unset == {"D", "E"}


@pytest.mark.parametrize("entry", ["ports: [$A]", "command: a 'b", "pid: host", "scale: $A"])
def test_an_invalid_key_is_reported_and_the_rest_is_read(entry):
    service = parse_service(f"image: a, {entry}")
    assert service.image == "a"
    assert [part.place for part in service.unread] == [f"services.web.{entry.split(':')[0]}"]


@pytest.mark.parametrize(
    "text",
    [
        "services: [",
        "text",
        "web: {}",
        "services: {web: a}",
        "services: {web: {extends: web}}",
        "services: {web: {environment: a}}",
        "services: {web: {unknown: a}}",
        "include: [compose.yml]",
        "",
        "\t{{",
        "- a\nb: c\n- d",
        "a:\n      b\n  c: d\n",
        "a: &a *a",
        pytest.param("[" * 5000, id="brackets", marks=pytest.mark.slow),
        pytest.param(
            "\n".join(" " * n + "a:" for n in range(3000)), id="nesting", marks=pytest.mark.slow
        ),
    ],
)
def test_an_invalid_file_is_reported(text):
    compose = make_application({"compose.yml": text}).compose
    assert compose.unread
    assert not compose.services


def test_operators_distinguish_empty_from_unset_variables():
    """`:-` replaces an empty value, `-` only an unset one, and `:+` a non-empty one."""
    assert interpolate("${EMPTY:-${NO-a}}${EMPTY-b}${SET:+c}", {"SET": "1", "EMPTY": ""}) == "ac"


def test_build_settings_without_a_value_are_omitted_and_reported():
    service = parse_service("build: {target: $STAGE, args: [A=1, B, C=$C]}")
    assert service.build == Build(args={"A": "1"}, unset_args={"B": "B", "C": "C"})
    assert [part.place for part in service.unread] == ["services.web.build"]


@pytest.mark.parametrize("key", [*KEYS, "unknown"])
def test_each_key_is_handled_as_the_table_says(key):
    value = {"a": {}} if key in ("build", "depends_on", "deploy", "healthcheck") else "a"
    model = {"services": {"web": {key: ["a"] if key == "environment" else value}}}
    file = convert_model(model, Selection(("compose.yml",)), [], EnvFiles({}, {}))
    service = file.services["web"]
    is_reported = any(part.reason == "is not supported" for part in service.unread)
    assert is_reported == (KEYS.get(key, "reported") == "reported")
    assert bool(service.skipped_keys) == (KEYS.get(key) == "noted")


def test_an_incomplete_file_is_merged_with_the_default_file_and_its_includes(monkeypatch):
    monkeypatch.setenv("COMPOSE_FILE", "compose.yml:prod.yml")
    texts = {
        "compose.yml": "{include: [db.yml], services: {web: {build: ., ports: [1], user: a}}}",
        "db.yml": "services: {db: {image: postgres}}",
        "prod.yml": "services: {web: {ports: !override [2]}}",
    }
    database, web = make_application(texts).compose.services.values()
    assert (database.image, web.user, web.ports) == ("postgres", "a", [PublishedPort(2)])


def test_a_mounts_mode_without_a_value_is_reported():
    service = parse_service("volumes: ['data:/a:${MODE}']")
    assert service.volumes == [Mount("/a", "data")]
    assert [entry.place for entry in service.unread] == ["services.web.volumes"]
