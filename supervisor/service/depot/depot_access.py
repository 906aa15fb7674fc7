"""Query depots and install packages non-interactively on behalf of the supervisor.

- Signing keys are never downloaded implicitly. If a package's key is not in the key cache, the
  package is rejected, and the error shows the command that downloads the key.
- A host runs only one installation at a time, and none during a cleanup.
- Downloads are recorded, so that the package cleanup can remove them later.
- Install hooks run after the installation, dependencies first. They run again before each start
  until they succeed. The same hook never runs twice concurrently.
- The proxy is set with the STEAD_PROXY environment variable.
- The token from the environment is sent only to the supervisor's own depot. A service may name any
  other depot, where read access needs no token.
- The depot that Stead runs for a fleet gets the token that its host has shared.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager
from copy import copy
from functools import partial
from pathlib import Path
from typing import Any, Final, Self
from urllib.parse import urlsplit

from depot.address import get_plaintext_token_warning, parse_server
from depot.channels import UNSTABLE
from depot.client import install_hook, lifecycle
from depot.client.api import Depot
from depot.client.artifacts import Artifacts, Downloading, KeyTrusted
from depot.client.install import Event, Installed, Resolved, Watch, install, newest, obtain, silent
from depot.client.requests import ClientSettings
from depot.client.retry import Backoff
from depot.client.role_token import RoleTokens
from depot.client.signed_channels.follower import ChannelTrust
from depot.messages import PipelineRelease
from depot.routes import DEFAULT_URL
from hart.config.layers import variables
from hart.ident import Ident
from hart.installed.ownership import open_downloads
from hart.installed.tree import InstalledPackage, InstalledTree, install_hooks_due
from hart.keys.cache import KeyCache
from hart.metafiles import Metadata
from hart.package import read_small_file
from hart.target import host_target
from steadlib.background import import_in_thread, run_in_thread
from steadlib.cli.console import warn
from steadlib.errors import DeniedError, NotFoundError, SteadError, UnavailableError
from steadlib.http.loopback import is_loopback
from steadlib.limits import DEPOT_CONNECT_S, DEPOT_READ_S, PIPELINE_RELEASES
from steadlib.linux.account import clean_environment, get_current_account
from steadlib.recovery import Recovery, classify_error
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.base.critical_section import CriticalSection
from supervisor.service.depot.response_cache import ResponseCache

# Extra time on top of a long poll's wait, to allow for a busy depot.
LONG_POLL_MARGIN_S: Final = 30.0
UPDATE_INSTALL_S: Final = 3600.0  # The timeout for one background installation.
# How long a download is kept without being used. Its command may have more packages to install.
UNUSED_DOWNLOAD_S: Final = 2 * UPDATE_INSTALL_S
ProgressCallback = Callable[[str], None]


class Depots:
    """The supervisor's client for all depots.

    `environ` provides the default depot's URL, the proxy and the token. `switch` is true if install
    hooks run as their package's user. `warn` is called once if the token is sent unencrypted.
    """

    def __init__(
        self,
        tree: InstalledTree,
        keys: KeyCache,
        environ: Mapping[str, str],
        *,
        switch: bool,
        warn: Callable[[str], None] = warn,
    ) -> None:
        self.tree = tree
        self.keys = keys
        self.downloads = open_downloads(tree)
        self._unused_downloads: dict[Ident, float] = {}  # The time at which each one expires.
        self._environ = environ
        self._switch_user = switch
        self.install_lock = asyncio.Lock()
        self._hook_locks = defaultdict[Ident, CriticalSection](CriticalSection)
        self._warn = warn
        self._has_warned = False
        self.response_cache = ResponseCache(
            lambda url, package: self.fetch_pipeline(url, package, limit=PIPELINE_RELEASES)
        )
        # Cached here because every request opens a new depot client.
        self._role_tokens: RoleTokens | None = None
        self._declared_url = self.declared_authority = ""
        self._provide_account: Callable[[InstalledPackage], None] | None = None
        self._find_shared_token: Callable[[str], str] = lambda url: ""

    def use_token_source(self, find_token: Callable[[str], str]) -> None:
        """Set the function that returns the token which a fleet's hosts share for a depot."""
        self._find_shared_token = find_token

    def use_declared(self, url: str, authority: str) -> None:
        """Make a fleet's depot the default, and trust a CA certificate for that depot alone."""
        self._declared_url, self.declared_authority = url, authority

    def with_declared(self, url: str, authority: str) -> Self:
        """Return a client for a depot that a fleet file has yet to declare."""
        depots = copy(self)
        depots.use_declared(url, authority)
        return depots

    def use_account_provider(self, provide: Callable[[InstalledPackage], None] | None) -> None:
        """Set the function with which a fleet's host creates a package's user and group."""
        self._provide_account = provide

    async def prepare_account(self, package: InstalledPackage) -> None:
        if self._provide_account is not None:
            await asyncio.to_thread(self._provide_account, package)

    @asynccontextmanager
    async def _open_client(
        self, url: str | None, *, timeout_s: float | None = None, with_token: str = ""
    ) -> AsyncIterator[Depot]:
        """Open a depot client. If `timeout_s` is given, use it as the timeout and do not retry."""
        # Importing aiohttp would block the event loop.
        await import_in_thread("depot.client.transport")
        self._role_tokens = self._role_tokens or RoleTokens(self._environ)
        default_url = self.configured_url or DEFAULT_URL
        own_url = self._getenv("STEAD_DEPOT_URL", "HAB_BLDR_URL") or default_url
        token = self._getenv("STEAD_TOKEN", "HAB_AUTH_TOKEN")
        depot_url = url or default_url
        is_declared = parse_server(depot_url) == parse_server(self._declared_url)
        is_own_depot = parse_server(depot_url) == parse_server(own_url)
        client_settings = None
        if timeout_s is not None:
            client_settings = ClientSettings(
                request_s=timeout_s, read_s=timeout_s, backoff=Backoff(tries=1, connect_tries=1)
            )
        # A fleet file cannot name a CA, so only a depot that Stead runs has one. That of a
        # `localhost` fleet is on loopback instead.
        is_local = is_loopback(urlsplit(depot_url).hostname or "")
        is_run_by_stead = is_local or (is_declared and bool(self.declared_authority))
        shared_token = self._find_shared_token(depot_url) if is_run_by_stead else ""
        own_token = with_token or shared_token or (token if is_own_depot else None)
        proxy = self._getenv("STEAD_PROXY")
        depot = Depot(
            depot_url,
            token=own_token,
            proxy=proxy,
            pace=client_settings,
            role_tokens=self._role_tokens,
            authority=self.declared_authority if is_declared else "",
        )
        depot.trust = ChannelTrust(self.tree.root.channels, self.keys)
        if (
            depot.has_token
            and not self._has_warned
            and (warning := get_plaintext_token_warning(depot.url))
        ):
            self._has_warned = True
            self._warn(warning)
        try:
            async with depot:
                yield depot
        except UnavailableError as error:
            if error.data.get("nobody_there") and not url and not self.configured_url:
                error.cause = "is not running, and this host has no other depot to download from"
                error.next += "; in a project, stead up sends the missing packages"
            raise
        except DeniedError as error:
            # Explain why no token was sent. `next` is the error's suggested next step.
            if token and not is_own_depot:
                error.next = (
                    f"the supervisor's token is only sent to {own_url}; to use it with this depot: "
                    f"STEAD_DEPOT_URL={depot_url} stead sup run"
                )
            raise

    @property
    def configured_url(self) -> str | None:
        """The URL of the depot that the operator configured for this supervisor, if any."""
        return self._declared_url or self._getenv("STEAD_DEPOT_URL", "HAB_BLDR_URL")

    def _getenv(self, *names: str) -> str | None:
        """Return the first non-empty value among the named environment variables."""
        return next((self._environ[name] for name in names if self._environ.get(name)), None)

    async def fetch_latest(
        self, url: str | None, requested_ident: Ident, *, channel: str
    ) -> Ident | None:
        """Return the latest release of a package in a channel."""
        async with self._open_client(url) as depot:
            return await newest(depot, requested_ident, channel=channel, target=str(host_target()))

    async def poll_latest(
        self,
        url: str | None,
        requested_ident: Ident,
        *,
        channel: str,
        known: Ident | None,
        wait_s: float,
    ) -> Ident | None:
        """Long-poll for the latest release in a channel, without retrying.

        The depot may hold the request for up to `wait_s` seconds, until the latest release differs
        from `known`.
        """
        async with self._open_client(url, timeout_s=wait_s + LONG_POLL_MARGIN_S) as depot:
            record = await depot.latest(
                requested_ident,
                channel=channel,
                target=str(host_target()),
                known=known,
                wait_s=wait_s,
            )
            return None if record is None else record.ident

    async def fetch_metadata(
        self, url: str | None, ident: Ident, channel: str, keys: KeyCache, scratch: Path
    ) -> Metadata:
        """Verify a package with `keys` and return its metadata, writing only to `scratch`."""
        target = str(host_target())
        async with self._open_client(url, timeout_s=DEPOT_READ_S) as depot:
            depot.trust = ChannelTrust(scratch / "channels", keys)
            if not ident.is_full:
                if (head := await newest(depot, ident, channel=channel, target=target)) is None:
                    raise NotFoundError(f"package {ident}", f"is not in channel {channel}")
                ident = head
            artifacts = Artifacts(depot, scratch, keys, target, silent, trust_depot_keys=False)
            return (await artifacts.obtain(ident)).metadata

    async def fetch_file(
        self, url: str | None, release: Ident, name: str, keys: KeyCache, scratch: Path
    ) -> bytes | None:
        """Like `fetch_metadata`, but return a small file, or None if the release lacks it."""
        target = str(host_target())
        async with self._open_client(url, timeout_s=DEPOT_READ_S) as depot:
            artifacts = Artifacts(depot, scratch, keys, target, silent, trust_depot_keys=False)
            archive = (await artifacts.obtain(release)).path
        return await asyncio.to_thread(read_small_file, archive, release, name)

    async def has_release(self, url: str | None, release: Ident) -> bool:
        """Return whether the depot has the release in any channel.

        The request is not retried, because a user is waiting and can proceed without the result.
        """
        async with self._open_client(url, timeout_s=DEPOT_CONNECT_S) as depot:
            return await depot.package(release, target=str(host_target())) is not None

    async def is_in_channel(self, url: str | None, release: Ident, *, channel: str) -> bool:
        """Return whether a channel has a release. A signed channel's signature decides."""
        target = str(host_target())
        async with self._open_client(url) as depot:
            trust = ChannelTrust(self.tree.root.channels, self.keys)
            if channel != UNSTABLE and (
                state := await trust.fetch_state(depot, release.origin, channel)
            ):
                return state.offers(release, target)
            record = await depot.package(release, target=target)
            return record is not None and (channel == UNSTABLE or channel in record.channels)

    async def check_channel(self, url: str | None, origin: str, channel: str) -> str:
        """Explain why a service that follows the channel might receive no updates.

        Return an empty string if the origin has the channel. As in `has_release`, the request is
        not retried.
        """
        subject = f"channel {channel} of {origin}"
        try:
            async with self._open_client(url, timeout_s=DEPOT_CONNECT_S) as depot:
                channels = await depot.channel_names(origin)
        except (SteadError, OSError) as error:
            return f"cannot check {subject}: {error}"
        if channel in channels:
            return ""
        suggestion = did_you_mean(channel, channels)
        return f"the service will not receive updates: the depot has no {subject}{suggestion}"

    async def fetch_pipeline(
        self, url: str | None, package: Ident, *, limit: int
    ) -> list[PipelineRelease]:
        """Return the promotion status of a package's latest releases, without retrying."""
        async with self._open_client(url, timeout_s=DEPOT_CONNECT_S) as depot:
            return await lifecycle.fetch_pipeline(depot, package, limit=limit)

    async def report_running(self, member: str, report: dict[str, Any], token: str) -> list[str]:
        """Report the releases that this ring runs to the default depot, with `token` if it is set.

        Return the origins whose releases the depot does not store for this account.
        """
        async with self._open_client(None, timeout_s=DEPOT_READ_S, with_token=token) as depot:
            return await lifecycle.report_running(depot, member, report)

    async def install(
        self,
        url: str | None,
        requested_ident: Ident,
        *,
        channel: str,
        say: ProgressCallback = lambda _: None,
    ) -> InstalledPackage:
        """Install a package and its dependencies without running their install hooks.

        A failure leaves nothing partially installed.
        """
        downloading: set[Ident] = set()

        def report_progress(event: Event) -> None:
            if isinstance(event, Resolved):  # A delta update has no `Downloading` event.
                self._record_download(event.choice.ident)
            elif isinstance(event, Downloading) and event.ident not in downloading:
                downloading.add(event.ident)
                self._record_download(event.ident)
            elif isinstance(event, Installed):
                say(f"installed {event.ident}")
            elif isinstance(event, KeyTrusted):
                # Keys are never requested, so this should not happen. If it does, the user must be
                # told.
                say(f"imported key {event.key} from the depot")

        try:
            async with self.install_lock, asyncio.timeout(UPDATE_INSTALL_S):
                package = await self._fetch(url, requested_ident, channel, report_progress)
        except TimeoutError:
            raise UnavailableError(
                f"package {requested_ident}", f"installation timed out after {UPDATE_INSTALL_S:g} s"
            ) from None
        for dependency in downloading - {package.ident}:  # The package now keeps them installed.
            self._unused_downloads.pop(dependency, None)
        return package

    async def _fetch(
        self, url: str | None, requested_ident: Ident, channel: str, progress: Watch
    ) -> InstalledPackage:
        async with self._open_client(url) as depot:
            report = await install(
                depot,
                self.tree,
                self.keys,
                requested_ident,
                channel=channel,
                target=str(host_target()),
                progress=progress,
                # A depot that Stead runs for a fleet is refilled from the hosts' archives.
                needs_archive=bool(self.declared_authority),
            )
            return report.package

    def _record_download(self, ident: Ident) -> None:
        """Take ownership of a release, unless someone else has put it or its archive here."""
        self.settle_downloads(())
        self._unused_downloads[ident] = clock.now() + UNUSED_DOWNLOAD_S
        root, name = self.tree.root, ident.archive_name(self.tree.target)
        if not root.package(ident).exists() and not (root.artifacts / name).exists():
            self.downloads.mark(name)

    def settle_downloads(self, in_use: Collection[Ident]) -> set[Ident]:
        """Forget the downloads that are in use or have expired, and return the others."""
        now = clock.now()
        self._unused_downloads = {
            ident: expires_at
            for ident, expires_at in self._unused_downloads.items()
            if ident not in in_use and now < expires_at
        }
        return set(self._unused_downloads)

    async def find_or_install(
        self, url: str | None, requested_ident: Ident, *, channel: str
    ) -> InstalledPackage:
        """Return the package for a starting service, installing it first if necessary.

        Only NotFoundError indicates a problem with the requested release. All other errors, such as
        a rejected token or a proxy's error page, are treated as temporary.
        """
        if (package := self.tree.find(requested_ident)) is not None:
            return package
        try:
            return await self.install(url, requested_ident, channel=channel)
        except NotFoundError:
            raise
        except SteadError as error:
            if classify_error(error) is Recovery.PERMANENT:
                error.data["recovery"] = Recovery.NEEDS_OPERATOR
            raise

    async def reinstall(self, url: str | None, ident: Ident) -> None:
        """Reinstall a damaged release and rerun its install hook.

        The archive comes from the artifact cache or from the depot.
        """
        target = str(host_target())
        try:
            async with (
                self.install_lock,
                asyncio.timeout(UPDATE_INSTALL_S),
                self._open_client(url) as depot,
            ):
                artifact = await obtain(depot, self.tree, self.keys, ident, target=target)
                package = await asyncio.to_thread(
                    self.tree.install, artifact, self.keys.public, expect=ident, again=True
                )
        except TimeoutError:
            raise UnavailableError(
                f"package {ident}", f"reinstallation timed out after {UPDATE_INSTALL_S:g} s"
            ) from None
        await self.run_install_hooks(package)

    async def run_install_hooks(
        self, package: InstalledPackage, timeout_s: float | None = None
    ) -> None:
        """Run the install hooks that have not succeeded yet, dependencies first.

        `timeout_s` is the timeout that the operator configured. Raise ServiceError if a hook fails.
        """
        await self.prepare_account(package)
        for dependency in reversed(self.tree.closure(package)):
            if install_hooks_due(dependency):
                await self._hook_locks[dependency.ident].run(
                    partial(self._run_install_hook, dependency, timeout_s)
                )

    async def _run_install_hook(self, package: InstalledPackage, timeout_s: float | None) -> None:
        """Run the package's install hook if it is still due.

        A cancelled caller, such as an aborted start, may have left the hook running. In that case,
        the result of that run counts.
        """
        if install_hooks_due(package):
            environ = self._hook_environment(package.ident.name)
            work = partial(
                install_hook.run_install_hook,
                package,
                self.tree,
                environ=environ,
                switch_user=self._switch_user,
                timeout_s=timeout_s,
            )
            await run_in_thread(work, name=f"install hook of {package.ident}", nice=0)

    def _hook_environment(self, name: str) -> dict[str, str]:
        """Return a clean environment plus the variables that configure the package."""
        package_variables = {
            key: self._environ[key] for key in variables(name) if key in self._environ
        }
        return {**clean_environment(self._environ, get_current_account()), **package_variables}
