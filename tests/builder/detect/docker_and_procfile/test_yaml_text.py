"""Tests for parsing the YAML features that Compose files use."""

from __future__ import annotations

import pytest

from builder.detect.docker_and_procfile.compose_file import parse_compose
from builder.detect.docker_and_procfile.yaml_text import load_documents

COMPOSE = """\
x-common: &common
  restart: always   # a comment
  environment: &variables
    TZ: UTC

services:
  web:
    <<: *common
    build: .
    command: >
      npm run
      start
    ports:
    - "8080:80"
    environment:
      <<: *variables
      GREETING: "hello # world"
      DATABASE_URL: postgres://app:secret@db:5432/shop?sslmode=disable
  db:
    image: 'postgres:16'
    environment:
      - POSTGRES_PASSWORD=secret
    healthcheck: {test: ["CMD", "pg_isready"], interval: 5s}
    volumes:
      - type: volume
        source: data
      - other:/data
"""


def test_a_compose_file_with_anchors_is_read() -> None:
    services = load_documents(COMPOSE)[0]["services"]
    assert services["web"]["environment"] == {
        "TZ": "UTC",
        "GREETING": "hello # world",
        "DATABASE_URL": "postgres://app:secret@db:5432/shop?sslmode=disable",
    }
    assert (services["web"]["restart"], services["web"]["ports"], services["web"]["command"]) == (
        "always",
        ["8080:80"],
        "npm run start\n",
    )
    assert services["db"]["image"] == "postgres:16"
    assert services["db"]["volumes"] == [{"type": "volume", "source": "data"}, "other:/data"]
    assert services["db"]["healthcheck"]["test"] == ["CMD", "pg_isready"]


@pytest.mark.slow
def test_malformed_yaml_yields_no_services() -> None:
    """A Compose file only provides hints for detection, so a malformed one must not raise."""
    for text in (
        "",
        "\t{{",
        "a",
        "- a\nb: c\n- d",
        "a:\n      b\n  c: d\n",
        "[" * 5000,
        "a: &a *a",
        "\n".join(" " * n + "a:" for n in range(3000)),
    ):
        assert not parse_compose("a", {"a": text}).services
