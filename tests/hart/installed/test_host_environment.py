"""Tests for the CAs and the cache directory that a package's programs get."""

import os
import subprocess
from pathlib import Path

import pytest
import requests

from hart.closure import runtime_environment
from hart.installed import host_environment
from hart.installed.host_environment import add_cache_directory, render_launcher
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.root import Root
from steadlib.linux import service_user
from steadlib.linux.account import Account, clean_environment
from tests.support.packages.building import ident, metadata

CA_VARIABLES = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS")


@pytest.fixture(autouse=True)
def bundles(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("host", "own", "site"):
        Path(name).write_text("certificate")
    Path("empty").touch()
    monkeypatch.setattr(host_environment, "CA_BUNDLES", ("absent", "empty", "host", "site"))


def build_environment(inherited, **fields):
    meta = metadata(ident("web"), runtime_path=("/web/bin",), **fields)
    package = InstalledPackage(ident=meta.ident, path=Path("/web"), metadata=meta)
    return meta, InstalledTree(Root(Path.cwd())).environment(package, inherited)


def run_both_ways(variables, inherited):
    """Return the environment of `pkg exec`, after checking that a launcher produces the same."""
    inherited = {"PATH": "/usr/bin", "TMPDIR": str(Path.cwd()), **inherited}
    meta, environ = build_environment(inherited, runtime_environment=variables)
    Path("launcher").write_text(render_launcher(Path("/usr/bin/env"), runtime_environment(meta)))
    output = subprocess.check_output(["/bin/sh", "launcher"], env=inherited, text=True)
    pairs = (line.split("=", 1) for line in output.splitlines())
    launched = {name: value for name, value in pairs if name not in ("PWD", "SHLVL", "_")}
    assert launched == add_cache_directory(environ)
    return launched


@pytest.mark.parametrize(
    ("variables", "inherited", "expected"),
    [
        ({"TEXT": "it's $HOME `id`", "odd.name": "1"}, {}, ["host", None, "host"]),
        ({"SSL_CERT_FILE": "own"}, {}, ["own", None, "own"]),
        ({"SSL_CERT_FILE": "own"}, {"SSL_CERT_FILE": "site"}, ["site", None, "site"]),
        ({"NODE_EXTRA_CA_CERTS": "own"}, {"CURL_CA_BUNDLE": "site"}, ["host", None, "own"]),
        ({"REQUESTS_CA_BUNDLE": "own"}, {}, ["host", "own", "host"]),
        ({}, {"SSL_CERT_FILE": "absent"}, ["absent", None, None]),
        # httpx ignores SSL_CERT_DIR if SSL_CERT_FILE is set.
        ({"SSL_CERT_DIR": "own"}, {}, [None, None, "host"]),
        ({"SSL_CERT_DIR": "own"}, {"SSL_CERT_FILE": "site"}, ["site", None, "site"]),
        ({}, {"SSL_CERT_FILE": ""}, ["", None, None]),
    ],
)
def test_the_hosts_authorities_are_the_default(variables, inherited, expected):
    assert [*map(run_both_ways(variables, inherited).get, CA_VARIABLES)] == expected


@pytest.mark.parametrize(("verify", "chosen"), [("own", {}), (True, {"CURL_CA_BUNDLE": "own"})])
def test_requests_uses_the_bundle_that_the_application_chooses(monkeypatch, verify, chosen):
    """The application sets `Session.verify`, or its hook exports a variable."""
    monkeypatch.setattr(os, "environ", run_both_ways({}, {}) | chosen)
    with requests.Session() as session:
        session.verify = verify
        settings = session.merge_environment_settings("https://127.0.0.1/", {}, None, None, None)
    assert settings["verify"] == "own"


def test_a_host_without_authorities_leaves_those_of_the_package(monkeypatch):
    monkeypatch.setattr(host_environment, "CA_BUNDLES", ("absent",))
    assert run_both_ways({}, {}).keys().isdisjoint(CA_VARIABLES)


def test_an_image_gets_no_paths_of_the_host():
    _, environ = build_environment({}, service='[image]\nroot_digest = "a"\nentrypoint = ["/a"]\n')
    assert environ.keys().isdisjoint(CA_VARIABLES)


def test_a_user_without_a_home_gets_a_private_cache(tmp_path):
    assert "XDG_CACHE_HOME" not in run_both_ways({}, {"HOME": str(tmp_path)})
    cache = Path(run_both_ways({}, {"HOME": "absent"})["XDG_CACHE_HOME"])
    assert cache.stat().st_mode & 0o777 == 0o700
    cache.rmdir()
    cache.symlink_to(tmp_path)
    assert "XDG_CACHE_HOME" not in run_both_ways({}, {"HOME": "absent"})


@pytest.mark.parametrize(
    ("home", "uid", "expected"),
    [
        (".", os.geteuid(), None),
        (".", os.geteuid() + 1, "/svc/web/var/.cache"),
        ("absent", None, "/svc/web/var/.cache"),
    ],
)
def test_a_service_without_a_home_caches_in_its_directory(monkeypatch, home, uid, expected):
    user = Account(user="hab", group="hab", home=home, uid=uid)
    monkeypatch.setattr(service_user, "resolve_account", lambda *_, **__: user)
    account = service_user.resolve_service_account(
        Path("/svc/web"), None, None, isolate=False, can_switch=True
    )
    assert clean_environment({}, account).get("XDG_CACHE_HOME") == expected
