"""Tests for parsing the YAML features that Compose files use."""

from __future__ import annotations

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
