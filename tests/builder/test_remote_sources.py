"""A remote builder makes the same package and finds the same faults, but gets no `.env` secrets.

The builder is a real agent on this machine, which gets its sources as one over SSH does.
"""

import subprocess
from contextlib import closing
from pathlib import Path

import pytest

from builder.execution.faults import Fault
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache
from hart.root import Root
from stead.hosts.build import Builder
from stead.hosts.build_source import BuildSource
from stead.hosts.connection import Agent
from stead.hosts.operations import ListArtifacts
from steadlib.errors import SteadError

pytestmark = pytest.mark.slow

SECRET = "abc123def"
VARIABLES = f"GREETING=hello\nMAIL_TOKEN={SECRET}\n"
PUBLIC_PART = "GREETING=hello\n"
PROVIDED = ("env.MAIL_TOKEN",)
PLANS = {
    "plan.toml": """
        package = { name = "app", version = "1" }
        source = [{ folder = "." }]
        service.run = "exec sleep 100"
        steps.install = 'cp -R . "$out/app"'
        """,
    "plan.sh": """
        pkg_name=app
        pkg_version=1
        pkg_svc_run="sleep 100"
        do_build() { :; }
        do_install() {
          mkdir "$pkg_prefix/app"
          cp -R "$PLAN_CONTEXT"/../{.e*,web} "$pkg_prefix/app"
        }
        """,
}


class Checkout:
    def __init__(self, base):
        self.base, self.directory = base, base / "shop"

    def write(self, files, *, is_tracked=True):
        for name, text in files.items():
            (self.directory / name).parent.mkdir(parents=True, exist_ok=True)
            (self.directory / name).write_text(text)
        for arguments in (["init", "-q"], ["add", "."]) if is_tracked else ():
            subprocess.run(["git", *arguments], cwd=self.directory, check=True)

    def build(self, machine, keys=()):
        """Return the application's files in the package, or the fault."""
        home = self.base / machine
        home.mkdir(exist_ok=True)
        environ = {"HOME": str(home), "XDG_STATE_HOME": str(home), "XDG_CACHE_HOME": str(home)}
        source = BuildSource(
            origin="acme",
            name="app",
            directory=self.directory,
            user_name="ann",
            refused_faults=tuple(Fault),
            provided_keys=keys,
        )
        with closing(Agent(None, as_root=False, environ=environ)) as agent:
            agent.is_remote = machine == "remote"
            builder = Builder(agent, source)
            builder._local_image = None  # The builder fetches any image itself.
            assert Path(builder.artifacts_dir).is_relative_to(home)
            try:
                release = builder.build_application()
            except SteadError as error:
                if "fault" not in error.data:
                    raise
                return error.data["fault"]
            [artifact] = agent.call(ListArtifacts(release, builder.artifacts_dir))
        tree = InstalledTree(Root(self.base / f"installed-{machine}"))
        app = (
            tree.install(Path(artifact.path), KeyCache(Path(builder.keys_dir)).public).path / "app"
        )
        return {
            str(path.relative_to(app)): path.readlink().name
            if path.is_symlink()
            else path.read_text()
            for path in app.rglob("*")
            if not path.is_dir()
        }

    def build_on_both(self, keys=()):
        outcome = self.build("remote", keys)
        assert outcome == self.build("local", keys)
        return outcome

    def has_sent(self, text):
        files = filter(Path.is_file, (self.base / "remote").rglob("*"))
        return any(text.encode() in path.read_bytes() for path in files)


@pytest.fixture
def checkout(tmp_path):
    checkout = Checkout(tmp_path)
    checkout.write({"web/index.html": "", ".editorconfig": ""})
    return checkout


@pytest.mark.parametrize("plan", PLANS)
@pytest.mark.parametrize("name", [".env", ".env.production", "web/.env.prod"])
def test_a_tracked_env_file_is_packaged_and_reported_without_its_secrets(checkout, plan, name):
    checkout.write({f"habitat/{plan}": PLANS[plan], name: VARIABLES})
    checkout.write({".env.local": "PRIVATE=untracked-value\n"}, is_tracked=False)
    assert checkout.build_on_both() == Fault.OMITTED_SECRETS
    assert checkout.build_on_both(PROVIDED)[name] == PUBLIC_PART
    assert not checkout.has_sent(SECRET)
    assert not checkout.has_sent("untracked-value")
    assert (checkout.directory / name).read_text() == VARIABLES


def test_a_new_secret_is_reported_although_the_sent_files_are_the_same(checkout):
    checkout.write({"habitat/plan.toml": PLANS["plan.toml"], ".env": VARIABLES})
    assert checkout.build("remote", PROVIDED)[".env"] == PUBLIC_PART
    checkout.write({".env": f'{VARIABLES}PAY_TOKEN="#{SECRET}"\n'})
    assert checkout.build("remote", PROVIDED) == Fault.OMITTED_SECRETS


def test_a_secret_that_looks_like_a_comment_is_withheld(checkout):
    text = f'{PUBLIC_PART}MAIL_TOKEN="#{SECRET}"\n'
    checkout.write({"habitat/plan.toml": PLANS["plan.toml"], ".env": text})
    assert checkout.build_on_both(PROVIDED)[".env"] == PUBLIC_PART
    assert not checkout.has_sent(SECRET)


@pytest.mark.parametrize("plan", PLANS)
def test_a_link_stays_a_link_and_the_plan_directory_keeps_its_secrets(checkout, plan):
    (checkout.directory / ".env").symlink_to(".env.production")
    files = {".env.production": VARIABLES, "habitat/.env": VARIABLES}
    checkout.write({f"habitat/{plan}": PLANS[plan], **files})
    assert checkout.build_on_both() == Fault.OMITTED_SECRETS
    assert checkout.build_on_both(PROVIDED)[".env"] == ".env.production"
    assert not checkout.has_sent(SECRET)
    assert (checkout.directory / "habitat/.env").read_text() == VARIABLES


def test_a_file_that_the_plan_names_is_packaged_unchanged(checkout):
    plan = PLANS["plan.toml"].replace('folder = "."', 'folder = ".", include = ["demo.env"]')
    checkout.write({"habitat/plan.toml": plan, "demo.env": VARIABLES})
    assert checkout.build_on_both()["demo.env"] == VARIABLES


def test_another_tracked_credential_is_reported(checkout):
    checkout.write({"habitat/plan.toml": PLANS["plan.toml"], "config/master.key": "a" * 32})
    assert checkout.build_on_both() == Fault.OMITTED_SECRETS
