"""Commands that migrate, back up, restore and verify a whole depot.

A backup has no record of later revocations, so a restore can make revoked access valid again.
`restore` therefore prints the date of the backup, all access that is now valid, and the commands
that revoke it.

The catalog is a depot's database, and the blobs are its stored package files.
"""

from __future__ import annotations

import asyncio
import os
from pathlib import Path
from typing import Final

import click
from msgspec import Struct

from depot import routes
from depot.cli.local_depot import data_option, locate_storage, require_depot, resolve_data_directory
from depot.server.accounts_and_login import admin
from depot.server.admin_messages import AccountDetails, ListAccounts, ListTokens, Token
from depot.server.storage import backup_record
from depot.server.storage.copying import CopyReport, DepotData, copy_depot
from depot.server.storage.data_files import SECRETS
from depot.server.storage.locations import (
    CATALOG_FILE,
    StorageLocations,
    choose_locations,
    load_locations,
    strip_passwords,
    with_password,
)
from depot.server.store import Store, now_us, open_for_reading, open_store
from depot.server.verify import OMITTED_KEY_ADVICE, VerifyReport, check_secrets, check_store
from steadlib.cli import declare
from steadlib.cli.console import progress_bar, say, show_fields, show_json, warn
from steadlib.cli.options import json_option, root_option
from steadlib.cli.text_layout import format_cell
from steadlib.errors import NotFoundError, TrustError, UsageError
from steadlib.files import inherit_owner, make_dirs, translate_os_errors
from steadlib.listing import summarize_names

# The maximum number of accounts to print, and of tokens per account. --json lists them all.
MAX_LISTED: Final = 12


def report_restored_access(
    source: Path,
    directory: Path,
    locations: StorageLocations,
    accounts: list[AccountDetails],
    tokens: list[Token],
) -> dict[str, object]:
    """Print the backup's date and the accounts and tokens that are now valid to stderr.

    Return the same information for the --json output: "state_of" is the time of the backup, or None
    if it is unknown, and "valid" holds the accounts and tokens.
    """
    record = backup_record.read(source)
    backup_time = routes.timestamp(record.created_us) if record else None
    if record:
        # `record.of` holds the storage locations of the depot that was backed up.
        for option, old, new in (
            ("--catalog", record.of.catalog, locations.catalog),
            ("--blobs", record.of.blobs, locations.blobs),
        ):
            if old and not new:
                warn(
                    f"the backed-up depot stored its data in {old}, but the data was restored to "
                    f"{directory}; to use {old} again, restore with {option} {old}"
                )
    state_time = format_cell("made_at", backup_time) if backup_time else "the backup"
    warn(
        f"restored the state as of {state_time}: tokens, memberships and accounts that were "
        "revoked since then are valid again"
    )
    active_accounts = [
        details for details in accounts if details.tokens or details.sign_in or details.origins
    ]
    for account in active_accounts[:MAX_LISTED]:
        token_ids = [token.id for token in tokens if token.account == account.account]
        access = "; ".join(_describe_access(account, token_ids))
        say(f"  {account.account}: {access}")
    if len(active_accounts) > MAX_LISTED:
        say(
            f"  and {len(active_accounts) - MAX_LISTED} more: stead depot account list --data "
            f"{directory}"
        )
    if active_accounts:
        say(f"to revoke a token: stead depot token revoke ID --data {directory}")
        say("to remove a member: stead origin remove ORIGIN ACCOUNT")
        say(f"to disable an account: stead depot account disable NAME --data {directory}")
    return {
        "state_of": f"{backup_time}Z" if backup_time else backup_time,
        "valid": {"accounts": active_accounts, "tokens": tokens},
    }


def _describe_access(account: AccountDetails, tokens: list[str]) -> list[str]:
    descriptions = [f"{role} of {origin}" for origin, role in account.origins.items()]
    if account.sign_in:
        descriptions.append(f"signs in with {', '.join(account.sign_in)}")
    if tokens:
        listing = summarize_names(tokens, limit=MAX_LISTED)
        descriptions.append(f"tokens and sessions {listing}")
    return descriptions


@declare.command(
    "depot migrate",
    "Copy a whole depot to a directory, or to PostgreSQL and an object store",
    needs_linux=True,
)
@click.argument("source", metavar="FROM", type=click.Path(path_type=Path))
@click.argument("target", metavar="TO", type=click.Path(path_type=Path))
@click.option("--catalog", metavar="URL", help="PostgreSQL database of the destination depot.")
@click.option(
    "--blobs", metavar="URL", help="Object store of the destination depot, as s3://BUCKET/PREFIX."
)
@json_option
def migrate(
    source: Path, target: Path, catalog: str | None, blobs: str | None, *, as_json: bool
) -> None:
    """Copy a whole depot to another location.

    The copy includes packages, channels, accounts, tokens, stored secrets with their key, and the
    audit trail. FROM and TO are data directories. Unless you pass --catalog or --blobs, all data is
    stored inside TO:

    \b
        stead depot migrate /var/lib/stead-depot /var/lib/stead-depot-2 --catalog
            postgresql://stead@db/stead --blobs s3://BUCKET
        stead depot migrate /var/lib/stead-depot-2 /var/lib/stead-depot-3

    The source depot can stay in use. Repeating the command resumes an interrupted copy and picks up
    new data, so run it once while the source's server is running and once more after stopping it.

    The database password is read from STEAD_DEPOT_CATALOG, PGPASSWORD or PGPASSFILE.
    """
    target_locations = with_password(
        choose_locations(target, environ={}, catalog=catalog, blobs=blobs), os.environ
    )
    copied = copy_all_data(
        source.absolute(),
        with_password(load_locations(source), os.environ),
        target.absolute(),
        target_locations,
    )
    copied.show(as_json=as_json)


@declare.command("depot backup", "Back up a depot to a directory", needs_linux=True)
@click.argument("target", metavar="DIR", type=click.Path(path_type=Path))
@root_option
@data_option
@json_option
def backup(target: Path, root: str | None, data: str | None, *, as_json: bool) -> None:
    """Back up the whole depot to a directory. The server can keep running.

    Later backups to the same DIR copy only new data. To check a backup, run `stead depot verify
    --data DIR`.
    """
    directory = resolve_data_directory(root, data)
    now = now_us()
    locations = locate_storage(directory)
    # A backup keeps all data in its directory, which is what the default StorageLocations() means.
    copied = copy_all_data(directory, locations, target.absolute(), StorageLocations())
    backup_record.write(target, backup_record.BackupRecord(now, locations))
    copied.show(as_json=as_json)


@declare.command("depot restore", "Restore a depot from a backup", needs_linux=True)
@click.argument("source", metavar="DIR", type=click.Path(path_type=Path))
@root_option
@data_option
@click.option(
    "--catalog",
    metavar="URL",
    help="The depot's PostgreSQL database, as for `serve` [default: STEAD_DEPOT_CATALOG].",
)
@click.option(
    "--blobs",
    metavar="URL",
    help="The depot's object store, as for `serve` [default: STEAD_DEPOT_BLOBS].",
)
@json_option
def restore(
    source: Path,
    root: str | None,
    data: str | None,
    catalog: str | None,
    blobs: str | None,
    *,
    as_json: bool,
) -> None:
    """Restore a backup into a depot that is empty or older than the backup.

    If the depot uses a database and an object store, pass the same options or environment variables
    as for `stead depot serve`:

    \b
        stead depot restore /backup/depot --data /var/lib/stead-depot --catalog
            postgresql://stead@db/stead --blobs s3://BUCKET

    Any access that was revoked after the backup becomes valid again. The command lists what you
    should review.
    """
    directory = resolve_data_directory(root, data)
    locations = locate_storage(directory, catalog, blobs)
    # Backups by older versions of Stead have neither a record nor the key for stored secrets.
    is_legacy_backup = backup_record.read(source) is None and not (source / SECRETS).exists()
    copied = copy_all_data(
        source.absolute(),
        StorageLocations(),
        directory,
        locations,
        is_legacy_source=is_legacy_backup,
    )
    details = report_restored_access(source, directory, locations, copied.accounts, copied.tokens)
    copied.show(as_json=as_json, **details)


class CopyResult(Struct, frozen=True):
    """The result of copying a depot.

    `target_locations` holds the storage locations of the destination. `problems` describes what is
    missing from the copy, and `report.omitted` lists what was deliberately left out. `accounts` and
    `tokens` are the enabled accounts and the valid tokens in the destination.
    """

    source: Path
    target: Path
    target_locations: StorageLocations
    report: CopyReport
    problems: list[str]
    accounts: list[AccountDetails]
    tokens: list[Token]

    def show(self, *, as_json: bool, **extra_fields: object) -> None:
        """Print a summary, then raise TrustError if the copy is incomplete."""
        for item in self.report.omitted:
            warn(f"not copied: {item}")
        summary = {
            "directory": str(self.target),
            "catalog": strip_passwords(self.target_locations.catalog)
            or str(self.target / CATALOG_FILE),
            "packages": self.target_locations.blobs.partition("?")[0] or str(self.target / "blobs"),
            "files": self.report.files,
            "copied": self.report.copied,
            "audit_entries": self.report.audit_entries,
        }
        if as_json:
            show_json(
                summary | {"problems": self.problems, "left": self.report.omitted} | extra_fields
            )
        else:
            show_fields(summary | {"problems": self.problems or "none"}, as_json=False)
        if self.problems:
            cause = (
                f"is incomplete: {len(self.problems)} files are missing or damaged in {self.source}"
            )
            advice = (
                "re-upload the packages with stead pkg upload --force; "
                "copy the keys for stored secrets from an older backup or another server"
            )
            raise TrustError(f"depot in {self.target}", cause, next=advice)


def copy_all_data(
    source: Path,
    source_locations: StorageLocations,
    target: Path,
    target_locations: StorageLocations,
    *,
    is_legacy_source: bool = False,
) -> CopyResult:
    """Copy all of a depot's data from `source` to `target`.

    `source_locations` and `target_locations` say where each depot keeps its catalog and packages.

    Set `is_legacy_source` if the source is a backup from an older version of Stead, which did not
    include the key for stored secrets. The missing key is then not treated as an error.
    """
    with translate_os_errors(source):
        if not source_locations.catalog and not (source / CATALOG_FILE).is_file():
            raise NotFoundError(f"depot in {source}", "does not exist")
    if source.resolve() == target.resolve() or (
        target_locations.catalog
        and strip_passwords(target_locations.catalog) == strip_passwords(source_locations.catalog)
    ):
        raise UsageError(
            "source and destination",
            "are the same depot",
            next="specify a different directory or database",
        )
    if target.resolve().is_relative_to(source.resolve()):
        cause = (
            f"is inside the depot's data directory {source}, so the copy would enlarge the depot "
            "and be lost along with it"
        )
        raise UsageError(
            str(target), cause, next="specify a directory outside the depot, on another disk"
        )
    if not target.exists():
        make_dirs(target, mode=0o700, inherits_owner=True)
        # Give the copy the same owner as the source, even when running as root.
        inherit_owner(target, source)
    return asyncio.run(
        _copy_stores(
            source, source_locations, target, target_locations, is_legacy_source=is_legacy_source
        )
    )


async def _copy_stores(
    source: Path,
    source_locations: StorageLocations,
    target: Path,
    target_locations: StorageLocations,
    *,
    is_legacy_source: bool,
) -> CopyResult:
    source_store = await asyncio.to_thread(open_for_reading, source, source_locations)
    try:
        target_store = await asyncio.to_thread(open_store, target, target_locations)
        try:
            with progress_bar("copying") as update_progress:
                report = await copy_depot(
                    DepotData(source_store.catalog, source_store.blobs),
                    DepotData(target_store.catalog, target_store.blobs),
                    update_progress,
                )
            _, findings = await check_secrets(target_store, is_legacy_backup=is_legacy_source)
            # A finding with `left_out` set is a key that was omitted on purpose, not a problem.
            report.omitted.extend(
                f"{finding.thing}: {finding.problem}; {OMITTED_KEY_ADVICE}"
                for finding in findings
                if finding.left_out
            )
            problems = [
                *report.problems,
                *(
                    f"{finding.thing}: {finding.problem}"
                    for finding in findings
                    if not finding.left_out
                ),
            ]
            accounts = await admin.execute_request(target_store, ListAccounts())
            tokens = await admin.execute_request(target_store, ListTokens())
            enabled = [account for account in accounts.accounts if account.state == "enabled"]
            return CopyResult(
                source=source,
                target=target,
                target_locations=target_locations,
                report=report,
                problems=problems,
                accounts=enabled,
                tokens=[token for token in tokens.tokens if token.state == "valid"],
            )
        finally:
            await target_store.close()
    finally:
        await source_store.close()


@declare.command(
    "depot verify",
    "Check the integrity of all stored packages",
    needs_linux=True,
    synonyms="check fsck status doctor",
)
@root_option
@data_option
@json_option
def verify(root: str | None, data: str | None, as_json: bool) -> None:
    """Verify all stored packages, the key for stored secrets and the audit trail.

    This command changes nothing and is safe to run while the depot is serving.
    """

    async def check(store: Store) -> VerifyReport:
        try:
            return await check_store(store)
        finally:
            await store.close()

    directory = require_depot(resolve_data_directory(root, data))
    report = asyncio.run(check(open_for_reading(directory, locate_storage(directory))))
    findings = [
        {"thing": finding.thing, "problem": finding.problem}
        for finding in report.findings
        if not finding.left_out
    ]
    omissions = [
        f"{finding.thing}: {finding.problem}; {OMITTED_KEY_ADVICE}"
        for finding in report.findings
        if finding.left_out
    ]
    for message in omissions:
        warn(message)
    summary = {
        "packages": report.packages,
        "evidence": report.evidence,  # The number of attestation files.
        "stored_secrets": report.secrets,
        "audit_entries": report.audit_entries,
        "audit_head": report.head,  # The hash of the newest audit entry.
    }
    if as_json:
        show_json(summary | {"problems": findings, "left": omissions})
    else:
        problems = [f"{row['thing']}: {row['problem']}" for row in findings]
        show_fields(summary | {"problems": problems or "none"}, as_json=False)
    if findings:
        raise TrustError(
            f"depot in {directory}",
            f"{len(findings)} problems found",
            next="restore the listed items from a backup",
        )
