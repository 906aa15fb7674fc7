"""After any sequence of changes, a cached build equals a clean one."""

import os
import random
import shutil
from dataclasses import replace
from pathlib import Path

import pytest

from builder.build import Built
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from tests.support.builder.repository import Repository
from tests.support.builder.workshop import HOST_ENV
from tests.support.seeds import scale_seeds

PLANS = {
    "app/habitat/plan.toml": """
[package]
name = "app"
version = "1"
[[source]]
folder = "src"
[build]
network = false
pass_env = ["STAGE"]
[steps]
install = '''
mkdir $out/data; cp -Rp . $context_dir/settings $out/data/
echo "${STAGE:-} ${EXTRA:-}" >$out/data/variables
case $src in /build/*) : >$out/data/sandboxed; esac
'''
""",
    "sibling/plan.toml": """
[package]
name = "sibling"
version = "1"
[steps]
install = 'mkdir $out/data; cp -Rp $plan_dir/files $plan_dir/../shared $out/data/'
""",
    "variant/plan.sh": """
pkg_name=variant
pkg_version=1
for file in ../base/*; do source "$file"; done
do_build() { :; }
do_strip() { :; }
do_install() { cp -Rp ../shared $pkg_prefix/data; echo "$value" >$pkg_prefix/data/value; }
""",
}
# The model: the directories that each plan reads.
READS = {
    "app": ("app/src", "app/settings"),
    "sibling": ("sibling/files", "shared"),
    "variant": ("base", "shared"),
}
FILE_CHANGES = ("edit", "edit with an old time", "add", "rename", "delete", "chmod")
OTHER_CHANGES = ("switch", "key", "variable", "pass", "sandbox", "release", "unrelated")


def read_tree(directory: Path, mode_mask: int) -> dict[Path, tuple[int, bytes]]:
    return {
        path.relative_to(directory): (path.stat().st_mode & mode_mask, path.read_bytes())
        for path in directory.rglob("*")
        if path.is_file()
    }


class History(Repository):
    """A repository that applies random changes and compares cached builds with clean ones."""

    def __init__(self, base: Path, seed: int) -> None:
        super().__init__(base)
        self.random = random.Random(seed)
        for name, text in PLANS.items():
            self.write(name, text)
        for directories in READS.values():
            for directory in directories:
                self.write(f"{directory}/a", "value+=0\n")
        self.commit()
        self.committed = {plan: self.read_sources(plan) for plan in READS}
        self.branches = ["one", "two"]
        self.git("branch", "two")
        self.git("checkout", "-qb", "one")

    def read_sources(self, plan: str) -> object:
        # Of the mode bits, Git tracks only the owner's executable bit.
        return [read_tree(self.top / directory, 0o100) for directory in READS[plan]]

    def change_file(self, change: str, plan: str) -> None:
        directory = self.top / self.random.choice(READS[plan])
        files = sorted(directory.iterdir())
        path, other = self.random.choice(files), directory / self.random.choice("abc")
        text = f"value+={self.random.randrange(4)}\n"
        match change:
            case "edit":
                path.write_text(text)
            case "edit with an old time":
                path.write_text(text)
                os.utime(path, (10**9, 10**9))
            case "add":
                other.write_text(text)
            case "rename":
                path.rename(other)
            case "delete" if len(files) > 1:
                path.unlink()
            case "chmod":
                path.chmod(self.random.choice([0o600, 0o644, 0o755]))
            case _:  # Git would not keep an empty directory.
                pass

    def change(self, change: str, plan: str, step: int) -> None:
        options = replace(self.options, release=None, now_s=self.options.now_s + 10)
        timestamp = f"{2100 + step}0101000000"
        match change:
            case "switch":
                self.commit()
                self.branches.reverse()
                self.git("checkout", "-q", self.branches[0])
            case "key":
                seed = self.random.randbytes(32)
                self.keys.store_pair(generate_signing_pair("acme", timestamp, seed=seed))
            case "variable":
                values = {name: self.random.choice("xyz") for name in ("STAGE", "EXTRA")}
                options = replace(options, environ=HOST_ENV | values)
            case "pass":
                options = replace(options, pass_env=() if options.pass_env else ("EXTRA",))
            case "sandbox":
                options = replace(options, sandbox=not options.sandbox)
            case "release":
                options = replace(options, release=timestamp)
            case "unrelated":
                self.write("notes", timestamp)
            case _:
                self.change_file(change, plan)
        self.options = options

    def unpack(self, built: Built, name: str) -> object:
        """Return a package's files, as installed by a host that trusts only the newest key."""
        keys = KeyCache(self.base / "scratch" / name / "keys")
        keys.store(self.keys.latest_secret("acme").public)
        tree = InstalledTree(Root(self.base / "scratch" / name))
        return read_tree(tree.install(built.path, keys.public).path / "data", 0o777)

    def check_build(self, plan: str) -> Built:
        cached = self.build(self.top / plan, if_changed=True)
        clean = self.build(self.top / plan, root=Root(self.base / "scratch/root"))
        assert self.unpack(cached, "cached") == self.unpack(clean, "clean")
        assert self.options.release in (None, cached.ident.release)
        shutil.rmtree(self.base / "scratch")
        return cached

    def check_selection(self, *, rebase: bool) -> None:
        """Check that `--changed-since main` selects every plan whose sources have changed."""
        sources = {plan: self.read_sources(plan) for plan in READS}
        changed = {plan for plan in READS if sources[plan] != self.committed[plan]}
        assert self.select("main") >= changed
        if rebase:  # Without a new base, all plans would soon count as changed.
            self.commit()
            for branch in ("main", self.branches[1]):
                self.git("branch", "-f", branch)
            self.committed = sources
            assert not self.select("main")


STEPS = 2 * len(FILE_CHANGES + OTHER_CHANGES)  # A history applies each kind of change twice.
SLOW = (pytest.mark.slow, pytest.mark.timeout(900))  # The limit also makes these tests start first.


@pytest.mark.parametrize(
    ("seed", "steps"),
    [(0, 8), *(pytest.param(seed, STEPS, marks=SLOW) for seed in scale_seeds(range(1, 4)))],
)
def test_a_cached_build_equals_a_clean_build(tmp_path: Path, seed: int, steps: int) -> None:
    history = History(tmp_path, seed)
    changes = [*FILE_CHANGES, *OTHER_CHANGES]
    plan = "app"
    history.check_build(plan)
    for step in range(steps):
        if step % len(changes) == 0:
            history.random.shuffle(changes)
        change = changes[step % len(changes)]
        if change != "unrelated" and history.random.random() < 0.3:
            plan = history.random.choice(list(READS))
        had_release = history.options.release is not None
        history.change(change, plan, step)
        built = history.check_build(plan)
        # Dropping an explicit release also changes the cache key.
        if change == "unrelated" and not had_release:
            assert built.reused
        history.check_selection(rebase=step % 8 == 7)
