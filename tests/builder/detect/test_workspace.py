"""Tests for generating plans for members of monorepo workspaces (npm, uv, Go, Cargo and Java).

`relative_root` is the path from the member to the workspace root, and is empty for an application
that is built alone. An error's `next` is the suggested next step.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from builder.detect.folder_plan import generate_plan
from builder.detect.monorepo.plan_location import get_plan_directory
from builder.detect.plan_text import GeneratedPlan
from builder.detect.workspace import is_member, parse_pnpm_patterns
from builder.plan.plan_toml import read_plan
from steadlib.errors import PlanError

EXPRESS = "require('express')().listen(process.env.PORT || 3000)\n"
API = {
    "name": "api",
    "scripts": {"start": "node server.js", "build": "tsc"},
    "dependencies": {"express": "4", "@shop/common": "*"},
}
COMMON = {"name": "@shop/common", "scripts": {"build": "tsc"}, "dependencies": {"Base_Lib": "*"}}
NPM = {
    "package.json": json.dumps({"workspaces": ["packages/*"]}),
    "package-lock.json": "{}",
    "packages/api/package.json": json.dumps(API),
    "packages/api/server.js": EXPRESS,
    "packages/common/package.json": json.dumps(COMMON),
    "packages/base/package.json": json.dumps({"name": "base-lib", "dependencies": {"api": "*"}}),
    "packages/other/package.json": json.dumps({"name": "other", "scripts": {"build": "tsc"}}),
}
FLASK = "from flask import Flask\n\napp = Flask(__name__)\n"
UV = {
    "pyproject.toml": '[tool.uv.workspace]\nmembers = ["backend", "libs/*"]\n',
    "uv.lock": "version = 1\n",
    "backend/pyproject.toml": (
        '[project]\nname = "orders"\ndependencies = ["flask", "gunicorn", "shop.common>=1"]\n'
    ),
    "backend/app.py": FLASK,
    "libs/common/pyproject.toml": '[project]\nname = "shop-common"\n',
    "libs/common/src/common.py": "A = 1\n",
}
GO = {
    "api/go.mod": (
        "module acme.org/api\n\nrequire acme.org/common v0.0.0\n\n"
        "replace acme.org/common => ../common // ours\n"
    ),
    "api/main.go": 'package main\n\nfunc main() {\n\thttp.ListenAndServe(":8080", nil)\n}\n',
    "common/go.mod": "module acme.org/common\n",
}
RUST = {
    "Cargo.toml": '[workspace]\nmembers = ["api"]\n',
    "Cargo.lock": "version = 3\n",
    "api/Cargo.toml": (
        '[package]\nname = "api"\nversion.workspace = true\n\n[dependencies]\n'
        'common = { path = "../common" }\n'
    ),
    "api/src/main.rs": 'fn main() { TcpListener::bind("0.0.0.0:8080") }\n',
}

MAIN = "package org.acme;\nclass Main { static void main(String[] a) {} }\n"
PARENT = (
    "<parent><groupId>org.acme</groupId><artifactId>shop</artifactId><version>${revision}</version>"
    "%s</parent>"
)
MAVEN = {
    "pom.xml": (
        "<project><artifactId>shop</artifactId><version>${revision}</version><properties><revision>"
        "2.1</revision></properties><modules><module>common</module><module>services</module></"
        "modules></project>"
    ),
    "common/pom.xml": f"<project>{PARENT % ''}<artifactId>common</artifactId></project>",
    "common/src/main/java/org/acme/Common.java": "class Common {}",
    "services/pom.xml": (
        "<project><artifactId>services</artifactId><modules><module>api</module></modules></"
        "project>"
    ),
    "services/api/pom.xml": (
        f"<project>{PARENT % '<relativePath>../../pom.xml</relativePath>'}<artifactId>api</"
        "artifactId><dependencies><dependency><artifactId>common</artifactId></dependency></"
        "dependencies><build><plugins><plugin><version>9</version></plugin></plugins></build></"
        "project>"
    ),
    "services/api/src/main/java/org/acme/Main.java": MAIN,
}
MAVEN_FLAT = {  # The parent POM is in a sibling directory of its modules.
    "parent/pom.xml": MAVEN["pom.xml"].replace("common</module><module>services", "../api"),
    "api/pom.xml": (
        f"<project>{PARENT % '<relativePath>../parent</relativePath>'}<artifactId>api</artifactId>"
        "</project>"
    ),
    "api/src/main/java/org/acme/Main.java": MAIN,
}
GRADLE = {
    "settings.gradle.kts": 'include("common", ":services:api")\n',
    "build.gradle.kts": 'allprojects { version = "2.1" }\n',
    "common/build.gradle.kts": "plugins { `java-library` }\n",
    "services/api/build.gradle.kts": (
        'plugins { application }\ndependencies {\n  implementation(project(":common"))\n}\n'
    ),
    "services/api/src/main/java/org/acme/Main.java": MAIN,
}


def generate_in(root: Path, files: dict[str, str], folder: str) -> GeneratedPlan:
    """Write a repository and generate the plan for the application in `folder`."""
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    (root / ".git").mkdir(exist_ok=True)
    generated = generate_plan(root / folder)
    assert generated is not None
    read_plan(generated.files["plan.toml"], thing="plan.toml")
    return generated


def test_npm_member_uses_sibling_packages_from_the_repository(tmp_path: Path) -> None:
    """Anyone could publish a package under a sibling's name.

    The required siblings are built first.
    """
    generated = generate_in(tmp_path, NPM, "packages/api")
    plan = read_plan(generated.files["plan.toml"], thing="")
    assert generated.relative_root == "../.."
    assert [source.path for source in plan.locks] == ["package-lock.json"]
    assert "npm install" not in generated.files["plan.toml"]
    assert (
        'cp -R . "$out/workspace"\nln -s workspace/packages/api "$out/app"\n'
        in generated.files["plan.toml"]
    )
    assert (
        "\nnpm ci --no-audit --no-fund\n(cd packages/common && npm run build)\n"
        "(cd packages/api && npm run build)\n" in generated.files["plan.toml"]
    )
    assert (
        "uses packages/base, packages/common, installs dependencies from ../../package-lock.json"
        in str(generated.findings)
    )
    assert (
        get_plan_directory(tmp_path / "packages/api", generated.relative_root).resolve()
        == tmp_path / "habitat/api"
    )


def test_root_start_script_that_delegates_to_a_member_is_reported(tmp_path: Path) -> None:
    """The plan must be generated for the member, not for the workspace root."""
    manifest = {
        "workspaces": ["packages/*"],
        "scripts": {
            "start": "yarn --cwd ./packages/api start",
            "build": "yarn --cwd ./packages/api build",
        },
    }
    with pytest.raises(PlanError, match="is a workspace with an application in packages/api"):
        generate_in(tmp_path, NPM | {"package.json": json.dumps(manifest)}, ".")


def test_applications_of_all_workspaces_in_a_directory_are_listed(tmp_path: Path) -> None:
    """A repository often has a Node.js front end and a Python server."""
    python = {
        "pyproject.toml": '[tool.uv.workspace]\nmembers = ["server"]\n',
        "server/pyproject.toml": (
            '[project]\nname = "server"\nversion = "1"\ndependencies = ["flask"]\n'
        ),
        "server/app.py": "from flask import Flask\napp = Flask(__name__)\n",
    }
    with pytest.raises(PlanError, match=r"several applications: .*packages/api.*server"):
        generate_in(tmp_path, NPM | python, ".")


def test_bun_workspace_is_built_with_bun(tmp_path: Path) -> None:
    files = {path: text for path, text in NPM.items() if path != "package-lock.json"} | {
        "bun.lock": "{}"
    }
    text = generate_in(tmp_path, files, "packages/api").files["plan.toml"]
    assert "\nbun install --frozen-lockfile\n(cd packages/common && bun run build)\n" in text


def test_only_allow_preinstall_script_is_removed(tmp_path: Path) -> None:
    """npx would download `only-allow` during every build."""
    package = {
        "scripts": {"start": "node a.js", "preinstall": "npx only-allow pnpm"},
        "dependencies": {"ms": "2"},
    }
    files = {"package.json": json.dumps(package), "pnpm-lock.yaml": "", "a.js": EXPRESS}
    assert (
        "\nnpm pkg delete scripts.preinstall\npnpm install --frozen-lockfile\n"
        in generate_in(tmp_path, files, ".").files["plan.toml"]
    )


def test_pnpm_workspace_is_not_pruned(tmp_path: Path) -> None:
    """`pnpm prune` removes the links between members."""
    files = {path: text for path, text in NPM.items() if path != "package-lock.json"} | {
        "pnpm-lock.yaml": "lockfileVersion: '9.0'\n"
    }
    files |= {"package.json": "{}", "pnpm-workspace.yaml": "packages:\n  - 'packages/*' # all\n"}
    text = generate_in(tmp_path, files, "packages/api").files["plan.toml"]
    assert "pnpm install --frozen-lockfile --prod" in text
    assert "prune" not in text


def test_a_member_of_a_uv_workspace_gets_the_versions_of_its_lock_file(tmp_path: Path) -> None:
    generated = generate_in(tmp_path, UV, "backend")
    plan = read_plan(generated.files["plan.toml"], thing="")
    assert [(source.path, source.member) for source in plan.locks] == [("uv.lock", "backend")]
    assert (
        "$prefix/app:$prefix/members/libs/common:$prefix/members/libs/common/src"
        in generated.files["plan.toml"]
    )


@pytest.mark.parametrize(
    "files", [GO, GO | {"go.work": "go 1.22\n\nuse (\n\t./api\n\t./common\n)\n"}, RUST]
)
def test_compiled_program_is_built_with_its_sibling_directories(
    files: dict[str, str], tmp_path: Path
) -> None:
    generated = generate_in(tmp_path, files, "api")
    assert generated.relative_root == ".."
    # The build step and the install step both enter the member's directory.
    assert generated.files["plan.toml"].count("\ncd api\n") == 2


@pytest.mark.parametrize(
    ("files", "folder", "options"),
    [
        (MAVEN, "services/api", "--projects services/api --also-make"),
        (MAVEN_FLAT, "api", "--file parent/pom.xml --projects ../api --also-make"),
        (
            MAVEN_FLAT | {"parent/pom.xml": MAVEN["pom.xml"].partition("<modules>")[0]},
            "api",
            "--file api/pom.xml",
        ),
    ],
)
def test_maven_module_is_built_with_its_parent_and_siblings(
    files: dict[str, str], folder: str, options: str, tmp_path: Path
) -> None:
    generated = generate_in(tmp_path, files, folder)
    text = generated.files["plan.toml"]
    assert (tmp_path / folder / generated.relative_root).resolve() == tmp_path
    assert 'version = "2.1"' in text
    assert f"mvn --batch-mode --no-transfer-progress {options} -DskipTests package" in text
    assert f"\ncd {folder}\n" in text


def test_maven_module_uses_the_lock_file_of_its_parent(
    tmp_path: Path,
) -> None:
    plan = read_plan(
        generate_in(tmp_path, MAVEN_FLAT | {"parent/maven.lock": ""}, "api").files["plan.toml"],
        thing="",
    )
    assert [source.path for source in plan.locks] == ["parent/maven.lock"]


@pytest.mark.parametrize(
    "parent", ["<relativePath/>", "", "<relativePath>../common/pom.xml</relativePath>"]
)
def test_maven_module_with_a_remote_parent_is_built_alone(parent: str, tmp_path: Path) -> None:
    """A parent such as Spring Boot's is remote if relativePath does not point to its POM."""
    files = {
        "api/pom.xml": f"<project>{PARENT % parent}</project>",
        "api/src/main/java/Main.java": MAIN,
    }
    assert (
        generate_in(
            tmp_path,
            files | {"pom.xml": "<project><artifactId>other</artifactId></project>"},
            "api",
        ).relative_root
        == ""
    )


def test_gradle_subproject_is_built_with_the_root_settings(tmp_path: Path) -> None:
    generated = generate_in(tmp_path, GRADLE, "services/api")
    assert generated.relative_root == "../.."
    assert 'version = "2.1"' in generated.files["plan.toml"]
    assert "network = false" in generated.files["plan.toml"]
    assert (
        "\ncd services/api\ngradle --no-daemon --console=plain installDist\n"
        in generated.files["plan.toml"]
    )


@pytest.mark.parametrize(
    "build_script",
    [
        'dependencies {\n  api("org.slf4j:slf4j-api:2.0.9")\n}\n',
        'plugins {\n  id("com.gradleup.shadow") version "9.0"\n}\n',
    ],
)
def test_gradle_dependencies_of_sibling_modules_enable_the_network(
    build_script: str, tmp_path: Path
) -> None:
    assert (
        "network = true"
        in generate_in(
            tmp_path, GRADLE | {"common/build.gradle.kts": build_script}, "services/api"
        ).files["plan.toml"]
    )


def test_gradle_wrapper_enables_the_network(tmp_path: Path) -> None:
    text = generate_in(tmp_path / "b", GRADLE | {"gradlew": "#!/bin/sh\n"}, "services/api").files[
        "plan.toml"
    ]
    assert "\n../../gradlew --no-daemon" in text
    assert "network = true" in text


def test_gradle_project_with_its_own_settings_is_built_alone(tmp_path: Path) -> None:
    assert (
        generate_in(
            tmp_path, GRADLE | {"services/api/settings.gradle": ""}, "services/api"
        ).relative_root
        == ""
    )


@pytest.mark.parametrize("reason", ["other patterns", "own repository"])
def test_application_outside_the_workspace_is_built_alone(reason: str, tmp_path: Path) -> None:
    files = dict(NPM)
    if reason == "other patterns":
        files["package.json"] = json.dumps(
            {"workspaces": {"packages": ["packages/*", "!packages/api"]}}
        )
    if reason == "own repository":
        (tmp_path / "packages/api/.git").mkdir(parents=True)
    assert generate_in(tmp_path, files, "packages/api").relative_root == ""


def test_workspace_without_a_lock_file_is_rejected(
    tmp_path: Path,
) -> None:
    """Without a lock file, registry packages could replace the repository's own packages."""
    with pytest.raises(PlanError, match="no lock file") as caught:
        generate_in(
            tmp_path,
            {path: text for path, text in NPM.items() if path != "package-lock.json"},
            "packages/api",
        )
    assert caught.value.next == "cd ../.. && npm install"


@pytest.mark.parametrize(
    ("files", "folder"),
    [
        (NPM, "packages/api"),
        (UV, "backend"),
        (GO | {"go.work": "use ./api\n"}, "api"),
        (MAVEN, "services/api"),
        (GRADLE, "services/api"),
    ],
)
def test_error_in_the_workspace_root_suggests_the_application_directory(
    files: dict[str, str], folder: str, tmp_path: Path
) -> None:
    with pytest.raises(PlanError, match="workspace") as caught:
        generate_in(tmp_path, files, ".")
    assert caught.value.next == f"cd {folder} && stead plan init"


@pytest.mark.parametrize(
    ("folder", "patterns", "expected"),
    [
        ("packages/api", ["packages/*"], True),
        ("packages/api", ["./packages/api/"], True),
        ("packages/a/b", ["packages/*"], False),
        ("packages/a/b", ["packages/**"], True),
        ("api", ["**"], True),
        ("a/api", ["**/api"], True),
        ("packages/api", ["packages/*", "!**/api"], False),
        ("apps/api", ["{apps,packages}/*"], True),
        ("libs/api", ["{apps,packages}/*"], False),
        ("api", [], False),
    ],
)
def test_member_glob_patterns(folder: str, patterns: list[str], expected: bool) -> None:
    assert is_member(folder, patterns) is expected


@pytest.mark.parametrize(
    "text",
    [
        "packages:\n  - apps/*\n  - '!**/test'\n",
        (
            "# ours\npackages: # all\n\n- \"apps/*\"  # programs\n  # none of them:\n- '!**/test'\n"
            "\nonlyBuiltDependencies:\n  - esbuild\n"
        ),
        "packages: ['apps/*', \"!**/test\"]\nonlyBuiltDependencies: [esbuild]\n",
        "catalog:\n  react: 19\n'packages':\n  [\n    apps/*, # programs\n    '!**/test',\n  ]\n",
    ],
)
def test_pnpm_patterns_are_parsed_in_every_yaml_list_style(text: str) -> None:
    """If the list were missed, the members would be installed from the registry."""
    assert parse_pnpm_patterns(text) == ("apps/*", "!**/test")


@pytest.mark.parametrize(
    "text",
    [
        "",
        "onlyBuiltDependencies:\n  - esbuild\n",
        "packages:\ncatalog:\n  react: 19\n",
        "packages: []\n",
    ],
)
def test_pnpm_settings_without_packages_define_no_workspace(text: str) -> None:
    assert parse_pnpm_patterns(text) == ()


CLIENT_AND_SERVER = {
    "package.json": "{}",
    "pnpm-lock.yaml": "",
    "pnpm-workspace.yaml": "packages: [apps/*]",
    "apps/client/package.json": '{"scripts": {"build": "vite"}, "dependencies": {"vite": "5"}}',
    "apps/server/package.json": "{}",
    "apps/server/src/index.node.ts": EXPRESS,
}
COMBINED_DOCKERFILE = (
    "FROM node AS b\nFROM node\nCOPY --from=b /app/apps/client/dist public\n"
    'COPY --from=b /app/apps/server/dist/index.cjs .\nCMD ["node", "index.cjs"]\n'
)


@pytest.mark.parametrize("directory", [".", "apps/client"])
def test_image_with_client_and_server_is_not_mistaken_for_the_client(tmp_path, directory) -> None:
    with pytest.raises(PlanError) as error:
        generate_in(tmp_path, CLIENT_AND_SERVER | {"Dockerfile": COMBINED_DOCKERFILE}, directory)
    assert "--image Dockerfile" in error.value.next
    assert generate_plan(tmp_path / "apps/client", kind="node") is not None


@pytest.mark.parametrize("manifest", ["{}", '{"scripts": {"start": "node dist/index.js"}}'])
def test_server_is_suggested_and_the_client_plan_reports_its_omission(tmp_path, manifest) -> None:
    files = CLIENT_AND_SERVER | {"apps/server/package.json": manifest}
    with pytest.raises(PlanError) as error:
        generate_in(tmp_path, files, ".")
    assert error.value.next.startswith("cd apps/server ")
    findings = generate_plan(tmp_path / "apps/client").findings
    assert any(finding.skipped and "apps/server" in finding.what for finding in findings)
