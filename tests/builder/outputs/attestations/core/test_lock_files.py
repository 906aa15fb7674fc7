"""Tests for parsing lock files into SBOM components with package URLs (purls)."""

from __future__ import annotations

import json

import pytest
from packageurl import PackageURL

from builder.outputs.attestations.core.component import (
    make_component,
    merge_components,
    package_url,
)
from builder.outputs.attestations.core.lock_files import parse_lock_file

SHA512 = "sha512-" + "A" * 86 + "=="
HEX = "0" * 128  # The same digest as SHA512, in hex instead of Base64.
NPM = {
    "lockfileVersion": 3,
    "packages": {
        "": {"name": "app", "version": "1.0.0"},
        "node_modules/@a/b": {"version": "1.2.3", "integrity": SHA512, "license": "MIT"},
        "node_modules/c/node_modules/d": {"version": "4.0.0", "dev": True},
        "node_modules/fsevents": {"version": "2.3.3", "optional": True, "os": ["darwin"]},
        "lib": {"link": True},
    },
}
NPM_1 = {
    "lockfileVersion": 1,
    "dependencies": {
        "c": {"version": "1.0.0", "dependencies": {"d": {"version": "2.0.0", "dev": True}}}
    },
}
PNPM_9 = f"""lockfileVersion: '9.0'

packages:

  '@a/b@1.2.3':
    resolution: {{integrity: {SHA512}}}

  c@4.0.0-rc.1:
    resolution: {{integrity: {SHA512}}}

snapshots:

  e@1.0.0: {{}}
"""
PNPM_6 = (
    "packages:\n\n  /@a/b@1.2.3(c@4.0.0):\n    resolution: {}\n    dev: false\n\n  /c@4.0.0:\n"
    "    resolution: {}\n    dev: true\n"
)
YARN = f"""# yarn lockfile v1


"@a/b@^1.0.0", "@a/b@^1.2.0":
  version "1.2.3"
  integrity {SHA512}

c@~4:
  version "4.0.0"
"""
BERRY = """__metadata:
  version: 8

"@a/b@npm:^1.0.0":
  version: 1.2.3
  resolution: "@a/b@npm:1.2.3"

"app@workspace:.":
  version: 0.0.0-use.local
  resolution: "app@workspace:."
"""
CARGO = f"""
[[package]]
name = "app"
version = "0.1.0"

[[package]]
name = "time"
version = "0.3.1"
source = "registry+x"
checksum = "{"a" * 64}"
"""
GO = (
    "github.com/Masterminds/sprig/v3 v3.2.3 h1:x=\n"
    "github.com/Masterminds/sprig/v3 v3.2.3/go.mod h1:y=\n"
)
MAVEN = (
    f"# All files\n{'a' * 64}  org/x/lib/1.2/lib-1.2.jar\n{'b' * 64}  org/x/lib/1.2/lib-1.2.pom\n"
)
GRADLE = (
    "# This is a file\norg.x:lib:1.2=compileClasspath,runtimeClasspath\n"
    "org.y:test:1=testRuntimeClasspath\nempty=annotationProcessor\n"
)
GEMS = (
    "GIT\n  remote: https://x/rails.git\n  revision: 0a1b\n  specs:\n    rails (8.2.0.alpha)\n"
    "      racc (>= 1)\n\n"
    "PATH\n  remote: .\n  specs:\n    own (1.0)\n\n"
    "GEM\n  remote: https://x/\n  specs:\n    nokogiri (1.15.4-x86_64-linux)\n      racc (~> 1.4)\n"
    "    racc (1.7.1)\n\nPLATFORMS\n  ruby\n"
)
PHP = {
    "packages": [{"name": "a/b", "version": "v1.2", "license": ["MIT"]}],
    "packages-dev": [{"name": "c/d", "version": "2.0"}],
}
PYTHON = f"six==1.17.0 --hash=sha256:{'a' * 64}\n"


@pytest.mark.parametrize(
    ("name", "text", "expected"),
    [
        (
            "web/package-lock.json",
            json.dumps(NPM),
            ["pkg:npm/%40a/b@1.2.3", "dev pkg:npm/d@4.0.0", "dev pkg:npm/fsevents@2.3.3"],
        ),
        ("npm-shrinkwrap.json", json.dumps(NPM_1), ["pkg:npm/c@1.0.0", "dev pkg:npm/d@2.0.0"]),
        ("pnpm-lock.yaml", PNPM_9, ["pkg:npm/%40a/b@1.2.3", "pkg:npm/c@4.0.0-rc.1"]),
        ("pnpm-lock.yaml", PNPM_6, ["pkg:npm/%40a/b@1.2.3", "dev pkg:npm/c@4.0.0"]),
        ("yarn.lock", YARN, ["pkg:npm/%40a/b@1.2.3", "pkg:npm/c@4.0.0"]),
        ("yarn.lock", BERRY, ["pkg:npm/%40a/b@1.2.3"]),
        ("Cargo.lock", CARGO, ["pkg:cargo/time@0.3.1"]),
        # These two formats do not say which entries are needed at runtime.
        ("go.sum", GO, ["dev pkg:golang/github.com/Masterminds/sprig/v3@v3.2.3"]),
        ("maven.lock", MAVEN, ["dev pkg:maven/org.x/lib@1.2"]),
        ("gradle.lockfile", GRADLE, ["pkg:maven/org.x/lib@1.2", "dev pkg:maven/org.y/test@1"]),
        (
            "Gemfile.lock",
            GEMS,
            ["pkg:gem/rails@8.2.0.alpha", "pkg:gem/nokogiri@1.15.4", "pkg:gem/racc@1.7.1"],
        ),
        ("composer.lock", json.dumps(PHP), ["pkg:composer/a/b@1.2", "dev pkg:composer/c/d@2.0"]),
        ("uv.lock", PYTHON, ["pkg:pypi/six@1.17.0"]),
        # A malformed file yields no components.
        ("package-lock.json", "{", []),
    ],
)
def test_lock_file_is_parsed_into_components(name: str, text: str, expected: list[str]) -> None:
    """The prefix "dev " marks a component that is not known to be part of the package."""
    components = parse_lock_file(name, text)
    assert [
        f"{'dev ' if component.development else ''}{component.purl}" for component in components
    ] == expected
    assert {component.detected_by for component in components} <= {(f"lock file {name}",)}


def test_components_include_hashes_and_licenses() -> None:
    first = parse_lock_file("package-lock.json", json.dumps(NPM))[0]
    assert (first.hashes, first.licenses) == ({"SHA-512": HEX}, ("MIT",))


def test_package_urls_match_the_reference_library() -> None:
    for kind, name, version in (
        ("pypi", "Flask_Login", "1.0+local"),
        ("npm", "@a/b", "1.0.0-rc.1"),
        ("golang", "github.com/Masterminds/sprig/v3", "v3.2.3+incompatible"),
        ("maven", "org.x/lib", "1.2"),
        ("deb", "debian/libssl3", "1:3.0.11-1~deb12u2"),
        ("generic", "acme/web", "1.0 beta"),
    ):
        namespace, _, last = name.rpartition("/")
        expected = PackageURL(kind, namespace, last, version).to_string()
        assert package_url(kind, name, version) == expected


def test_duplicate_components_are_merged() -> None:
    """A component that is found in the package is no longer marked as development-only."""
    locked = make_component(
        "golang",
        "x/y",
        "1",
        hashes={"SHA-256": "aa"},
        detected_by="lock file go.sum",
        development=True,
    )
    built = make_component("golang", "x/y", "1", licenses=["MIT"], detected_by="in the package")
    (merged,) = merge_components([locked, built])
    assert (merged.licenses, merged.hashes, merged.development) == (
        ("MIT",),
        {"SHA-256": "aa"},
        False,
    )
    assert merged.detected_by == ("lock file go.sum", "in the package")
