"""Command-line sign-in with a code that the user confirms in a browser (as in RFC 8628).

The command-line client receives a code to show to the user and a secret to keep. Only a digest of
the secret is stored. A code can be used once and expires after a few minutes. The number of pending
codes is limited, because requesting one requires no authentication.
"""

from __future__ import annotations

import hashlib
import hmac
import secrets
from typing import Final

from msgspec import Struct

from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from steadlib import limits
from steadlib.errors import ConflictError, NotFoundError, UnavailableError

LOGIN_CODES_MAX: Final = 1000  # The maximum number of pending codes.
LETTERS: Final = "BCDFGHJKLMNPQRSTVWXZ"  # Vowels are omitted so that codes cannot spell words.


class LoginCode(Struct, frozen=True, kw_only=True):
    code: str
    digest: bytes
    address: str  # The IP address of the command-line client.
    expires_us: int
    account_id: int | None  # The account that confirmed the code, if any.


def generate_code() -> str:
    letters = [secrets.choice(LETTERS) for _ in range(8)]
    return "".join(letters[:4]) + "-" + "".join(letters[4:])


def normalize(user_input: str) -> str:
    """Normalize a code typed by the user to its stored form."""
    letters = "".join(letter for letter in user_input.upper() if letter in LETTERS)[:8]
    return f"{letters[:4]}-{letters[4:]}"


def hash_secret(secret: str) -> bytes:
    return hashlib.blake2b(
        secret.encode(errors="surrogatepass"), digest_size=32, person=b"stead-login"
    ).digest()


def add_code(writer: SqliteWriter, code: str, secret: str, address: str) -> None:
    """Store a new login code, or raise UnavailableError if too many are pending."""
    writer.execute("DELETE FROM login_codes WHERE expires_us <= ?", writer.at_us)
    pending_addresses = [
        row["address"] for row in writer.reader.fetch_all("SELECT address FROM login_codes")
    ]
    if (
        len(pending_addresses) >= LOGIN_CODES_MAX
        or pending_addresses.count(address) >= limits.LOGIN_CODES_PER_ADDRESS
    ):
        raise UnavailableError(
            "login",
            "too many sign-ins are pending",
            next="try again in a few minutes",
            status=429,
            retry_after_s=60,
        )
    expires_us = writer.at_us + int(limits.LOGIN_CODE_S * 1e6)
    insert = "INSERT INTO login_codes (code, digest, address, expires_us) VALUES (?, ?, ?, ?)"
    writer.execute(insert, code, hash_secret(secret), address, expires_us)


def find(reader: SqliteReader, code: str, now_us: int, secret: str | None = None) -> LoginCode:
    """Return a pending login code.

    Raise NotFoundError if the code is unknown, expired or used, or if `secret` is given and wrong.
    """
    row = reader.fetch_one(
        "SELECT * FROM login_codes WHERE code = ? AND expires_us > ?", code, now_us
    )
    if row is None or (
        secret is not None and not hmac.compare_digest(row["digest"], hash_secret(secret))
    ):
        raise NotFoundError(
            "login code", "is unknown, expired or already used", next="stead depot login"
        )
    return LoginCode(**dict(row))


def find_confirmed(reader: SqliteReader, secret: str, now_us: int) -> LoginCode | None:
    """Return the pending code for a secret if the user has confirmed it, or else None."""
    query = (
        "SELECT * FROM login_codes WHERE digest = ? AND expires_us > ? AND account_id IS NOT NULL"
    )
    row = reader.fetch_one(query, hash_secret(secret), now_us)
    return LoginCode(**dict(row)) if row else None


def confirm(writer: SqliteWriter, code: str, account_id: int, account: str) -> None:
    """Confirm a code, which lets the client that requested it sign in as the account.

    Raise ConflictError if another account has already confirmed it.
    """
    login_code = find(writer.reader, code, writer.at_us)
    if not is_confirmed(login_code, account_id):
        writer.execute("UPDATE login_codes SET account_id = ? WHERE code = ?", account_id, code)
        writer.record_audit("account.login", account, address=login_code.address)


def is_confirmed(login_code: LoginCode, account_id: int) -> bool:
    """Return whether this account has confirmed the code.

    Raise ConflictError if another account has, since the client will sign in as that account.
    """
    if login_code.account_id not in (None, account_id):
        advice = "if you started this sign-in, cancel it and run `stead depot login` again"
        raise ConflictError(
            f"login code {login_code.code}",
            "was already confirmed by another account; nothing was changed",
            next=advice,
        )
    return login_code.account_id is not None


def consume(writer: SqliteWriter, code: str, secret: str) -> str:
    """Consume a confirmed code, and return the name of the account that confirmed it."""
    login_code = find(writer.reader, code, writer.at_us, secret)
    assert login_code.account_id is not None, "a confirmed code never becomes unconfirmed"
    writer.execute("DELETE FROM login_codes WHERE code = ?", code)
    account = writer.reader.get_account(login_code.account_id)
    assert account is not None, "a login code must refer to an existing account"
    return account.name
