"""Manage the temporary root for testing a plan, `ROOT/cache/plan-test/NAME`.

A root is the directory that holds Stead's packages, service data and state.

Only one test of a given plan can run at a time. The temporary root is emptied before and after each
test, except for its cache, which keeps the artifacts built for that root.

Dependencies are symlinked from the user's root, because many packages work only at the path for
which they were built.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import sys
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from msgspec import Struct

from depot.client.install_hook import run_pending_hooks
from hart.ident import Ident
from hart.installed.tree import InstalledPackage, InstalledTree
from hart.keys.cache import KeyCache
from hart.metafiles import Metadata, render
from hart.package import read_artifact
from hart.root import Root
from hart.target import host_target
from hart.toml import dumps
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, ServiceError
from steadlib.files import make_dirs, translate_os_errors
from steadlib.linux.account import (
    DEFAULT_PATH,
    HABITAT_USER,
    can_switch_user,
    find_missing_account_error,
    get_current_account,
)
from steadlib.linux.program import run_program
from steadlib.linux.service_user import list_service_users

RELAY_SCRIPT: Final = Path(__file__).with_name("relay.py")
# The template of the relay package's run hook.
RELAY_RUN: Final = (
    "#!/bin/sh\nexec {{sh cfg.python}} {{sh cfg.relay}} {{cfg.port}} {{sh cfg.target_host}} "
    "{{cfg.target_port}}\n"
)


class TemporaryRoot(Struct, frozen=True):
    """A temporary `root` for tests, together with the user's regular root, `user_root`."""

    root: Root
    user_root: Root

    @property
    def tree(self) -> InstalledTree:
        return InstalledTree(self.root)

    def clear(self) -> None:
        """Remove everything except the cache, without following symlinks."""
        with translate_os_errors(self.root.path):
            for path in self.root.path.iterdir():
                if path.name != "cache":
                    if path.is_dir() and not path.is_symlink():
                        shutil.rmtree(path)
                    else:
                        path.unlink()
        for user in list_service_users(self.root.path / "svc"):  # An image gets its own user.
            if not (result := run_program(["userdel", user], environ={"PATH": DEFAULT_PATH})).ok:
                warn(f"cannot delete the test's user: {result.reason}; next: userdel {user}")

    def remove_service_state(self) -> None:
        """Remove all service state before the next suite, keeping the installed packages."""
        for name in ("sup", "svc", "user"):
            shutil.rmtree(self.root.path / name, ignore_errors=True)

    def link_packages(self, idents: Iterable[Ident]) -> None:
        """Symlink packages from the user's root into the temporary root."""
        for ident in idents:
            link_path = self.root.package(ident)
            package = self.user_root.package(ident)
            if not os.path.lexists(link_path) and package.is_dir():
                make_dirs(link_path.parent, mode=0o755)
                link_path.symlink_to(package)

    def share_sources(self) -> None:
        """Share the user's source cache so that sources are not downloaded again."""
        link_path = self.root.sources
        if not os.path.lexists(link_path):
            make_dirs(self.user_root.sources, mode=0o755)
            make_dirs(link_path.parent, mode=0o755)
            link_path.symlink_to(self.user_root.sources)

    def install(
        self, artifact: Path, keys: KeyCache, environ: Mapping[str, str]
    ) -> InstalledPackage:
        """Install a package and run its install hook."""
        self.link_packages(
            read_artifact(artifact).metadata.tdeps
        )  # The transitive runtime dependencies.
        package = self.tree.install(artifact, keys.public)
        run_pending_hooks(
            package,
            self.tree,
            environ=environ,
            switch_user=can_switch_user() and not check_service_account(package.metadata),
        )
        return package

    def configure(self, name: str, config: Mapping[str, object]) -> None:
        """Write a service's configuration to user.toml, the host-specific layer."""
        file = self.root.user_config(name)
        make_dirs(file.parent, mode=0o755)
        with translate_os_errors(file):
            file.write_text(dumps(config))

    def install_relay(self, name: str, address: str, exports: Mapping[str, object]) -> Ident:
        """Install a package whose service forwards connections to a fixed address."""
        host, _, port = address.rpartition(":")
        ident = Ident(origin="test", name=name, version="0", release="20000101000000")
        account = get_current_account()
        default = {
            "port": 1,  # A placeholder, which the caller overrides with a free port.
            "target_host": host.strip("[]"),
            "target_port": int(port),
            "python": sys.executable,
            "relay": str(RELAY_SCRIPT),
            **exports,
        }
        metadata = Metadata(
            ident=ident,
            target=host_target(),
            exports={"port": "port", **{key: key for key in exports}},
            svc_user=account.user,
            svc_group=account.group,
            default_config=dumps(default),
            service='[ready]\ntcp = "127.0.0.1:{{cfg.port}}"\ninterval_s = 0.1\n',
            build_root=str(self.root.path),
            strict_templates=True,
        )
        package_dir = self.root.package(ident)
        make_dirs(package_dir / "hooks", mode=0o755)
        with translate_os_errors(package_dir):
            for file, data in {**render(metadata), "hooks/run": RELAY_RUN.encode()}.items():
                (package_dir / file).write_bytes(data)
        return ident


def check_service_account(metadata: Metadata) -> ServiceError | None:
    """Return an error if the package's service user does not exist on this host.

    The default service user is allowed to be missing.
    """
    user = metadata.svc_user or HABITAT_USER
    if user == HABITAT_USER:
        return None
    return find_missing_account_error(user, metadata.svc_group or user)


@contextmanager
def lock_temporary_root(user_root: Root, name: str) -> Iterator[TemporaryRoot]:
    """Lock and yield a plan's temporary root. Raise ConflictError if it is in use."""
    # A root's path must not contain colons or spaces.
    path = user_root.path / "cache" / "plan-test" / re.sub(r"[^A-Za-z0-9_-]", "-", name)
    make_dirs(path, mode=0o755)
    with translate_os_errors(path):
        lock = os.open(
            path.with_name(f".{name}.lock"),
            os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW,
            0o600,
        )
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise ConflictError(
                f"test of {name}",
                "is already running",
                next="wait for the test to finish, or use a different --root",
            ) from None
        yield TemporaryRoot(Root(path), user_root)
    finally:
        os.close(lock)
