"""Tests for building one application of a monorepo that depends on sibling packages."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from tests.support.builder.application_commands import run
from tests.support.builder.shared_caches import share_compiler_caches

NODE = (
    "if (process.argv[2]) console.log(require('isarray')); else "
    "require('http').createServer().listen(process.env.PORT || 3000)\n"
)
GO = """package main

import ("acme.org/common"; "fmt"; "net/http"; "os")

func main() {
	if len(os.Args) > 1 { fmt.Println(common.Name); return }
	http.ListenAndServe(":8080", nil)
}
"""
RUST = """fn main() {
    if std::env::args().count() > 1 { println!("{}", common::NAME); return; }
    std::net::TcpListener::bind("0.0.0.0:8080").unwrap().accept().unwrap();
}
"""
REPOSITORIES = {  # The files of a sample repository for each build tool.
    "node": {
        "package.json": '{"private": true, "workspaces": ["packages/*"]}',
        "packages/api/package.json": (
            '{"name": "api", "scripts": {"start": "node server.js"}, "dependencies": {"isarray": '
            '"*"}}'
        ),
        "packages/api/server.js": NODE,
        "packages/isarray/package.json": '{"name": "isarray", "version": "1.0.0"}',
        "packages/isarray/index.js": "module.exports = 'our own'\n",
    },
    "go": {
        "packages/api/go.mod": (
            "module acme.org/api\n\ngo 1.20\n\nrequire acme.org/common v0.0.0\n\n"
            "replace acme.org/common => ../common\n"
        ),
        "packages/api/main.go": GO,
        "packages/common/go.mod": "module acme.org/common\n\ngo 1.20\n",
        "packages/common/common.go": 'package common\n\nconst Name = "our own"\n',
    },
    "cargo": {
        "Cargo.toml": (
            '[workspace]\nresolver = "2"\nmembers = ["packages/*"]\n\n[workspace.package]\n'
            'version = "1.0.0"\n'
        ),
        "packages/api/Cargo.toml": (
            '[package]\nname = "api"\nversion.workspace = true\n\n[dependencies]\n'
            'common = { path = "../common" }\n'
        ),
        "packages/api/src/main.rs": RUST,
        "packages/common/Cargo.toml": '[package]\nname = "common"\nversion.workspace = true\n',
        "packages/common/src/lib.rs": 'pub const NAME: &str = "our own";\n',
    },
}
JAVA = """package org.acme;

public class Main {
    public static void main(String[] arguments) throws Exception {
        if (arguments.length > 0) System.out.println(Common.NAME);
        else new java.net.ServerSocket(8080).accept();
    }
}
"""
SOURCES = {
    "packages/api/src/main/java/org/acme/Main.java": JAVA,
    "packages/common/src/main/java/org/acme/Common.java": (
        'package org.acme;\n\nclass Common { static final String NAME = "our own"; }\n'
    ),
}
PARENT = (
    "<modelVersion>4.0.0</modelVersion><parent><groupId>org.acme</groupId><artifactId>shop</"
    "artifactId><version>1.0</version>"
)
DEPENDENCY = (
    "<dependency><groupId>org.acme</groupId><artifactId>common</artifactId><version>1.0</version></"
    "dependency>"
)
REPOSITORIES["gradle"] = SOURCES | {
    "settings.gradle": "include ':packages:common', ':packages:api'\n",
    "build.gradle": "subprojects { apply plugin: 'java' }\n",
    "packages/common/build.gradle": "",
    "packages/api/build.gradle": """
plugins { id 'application' }
dependencies { implementation project(':packages:common') }
if (hasProperty('mainClassName')) mainClassName = 'org.acme.Main' else application.mainClass = 'org.acme.Main'
""",  # noqa: E501
}
REPOSITORIES["mvn"] = SOURCES | {
    "pom.xml": (
        "<project><modelVersion>4.0.0</modelVersion><groupId>org.acme</groupId><artifactId>shop</"
        "artifactId><version>1.0</version><packaging>pom</packaging><modules><module>packages/"
        "common</module><module>packages/api</module></modules><properties><maven.compiler.source>"
        "17</maven.compiler.source><maven.compiler.target>17</maven.compiler.target></properties></"
        "project>"
    ),
    "packages/common/pom.xml": (
        f"<project>{PARENT}<relativePath>../..</relativePath></parent><artifactId>common</"
        "artifactId></project>"
    ),
    "packages/api/pom.xml": (
        f"<project>{PARENT}<relativePath>../..</relativePath></parent><artifactId>api</artifactId>"
        f"<dependencies>{DEPENDENCY}</dependencies></project>"
    ),
}
LOCKS = {
    "node": ["npm", "install", "--package-lock-only", "--offline", "--no-update-notifier"],
    "cargo": ["cargo", "generate-lockfile", "--offline"],
}
MARKS = {"mvn": pytest.mark.network}
PROGRAMS = {
    "gradle": ["java", "-cp", "lib/*", "org.acme.Main"],
    "mvn": ["java", "-cp", "lib/*", "org.acme.Main"],
    "node": ["node", "app/server.js"],
    "go": ["bin/api"],
    "cargo": ["bin/api"],
}


@pytest.mark.slow
@pytest.mark.timeout(600)
@pytest.mark.parametrize(
    "tool", [pytest.param(tool, marks=MARKS.get(tool, ())) for tool in REPOSITORIES]
)
def test_member_is_built_with_its_sibling_dependencies(
    tool: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A public package with the same name must never be used instead."""
    if shutil.which(tool) is None or (tool == "node" and shutil.which("npm") is None):
        pytest.skip(f"{tool} not found on PATH")
    root, repository = Root(tmp_path / "root"), tmp_path / "shop"
    for variable in [name for name in os.environ if name.startswith(("STEAD_", "HAB_"))]:
        monkeypatch.delenv(variable)
    monkeypatch.setenv("STEAD_ROOT", str(root.path))
    monkeypatch.setenv("STEAD_ORIGIN", "acme")
    keys = KeyCache(root.path / "cache/keys")
    keys.path.mkdir(parents=True, mode=0o700)
    keys.store_pair(generate_signing_pair("acme", "20260101000000"))
    for path, text in REPOSITORIES[tool].items():
        (repository / path).parent.mkdir(parents=True, exist_ok=True)
        (repository / path).write_text(text)
    if tool == "go":
        share_compiler_caches(root)
    if tool in LOCKS:
        subprocess.run(LOCKS[tool], cwd=repository, check=True, capture_output=True)
    monkeypatch.chdir(repository / "packages/api")
    run("plan_init", "--host-runtime")
    assert json.loads(run("plan_check", "--json"))["findings"] == []
    installed = InstalledTree(root).install(
        Path(json.loads(run("build", "--json"))["artifact"]), keys.public
    )
    # Given any argument, the program prints a constant from its sibling package.
    result = subprocess.run(
        [*PROGRAMS[tool], "name"], cwd=installed.path, check=True, capture_output=True, text=True
    )
    assert result.stdout == "our own\n"
