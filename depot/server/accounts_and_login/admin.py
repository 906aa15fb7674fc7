"""Execution of the operator's admin requests for tokens, accounts and AWS roles."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import cast

import msgspec

from depot.server import access, admin_messages, tokens
from depot.server.accounts_and_login import accounts, passwords, role_rules, role_table
from depot.server.accounts_and_login.role_rules import RoleRule
from depot.server.admin_messages import AdminRequest
from depot.server.store import Store, now_us
from steadlib.errors import UsageError


def parse_request(value: object) -> AdminRequest[msgspec.Struct]:
    """Validate a request from the admin socket."""
    try:
        request: AdminRequest[msgspec.Struct] = msgspec.convert(value, admin_messages.KnownRequest)
    except msgspec.ValidationError:
        raise UsageError(
            "admin request",
            "is not supported by this depot",
            next="use the same version of stead for the command and the depot server",
        ) from None
    return request


async def execute_request[Reply](store: Store, request: AdminRequest[Reply]) -> Reply:
    reply: msgspec.Struct
    match cast("admin_messages.KnownRequest", request):
        case admin_messages.CreateToken(account, scopes, expires_s):
            reply = await tokens.create(store, account, scopes, expires_s)
        case admin_messages.ListTokens():
            stored_tokens = await store.read(lambda reader: reader.list_tokens())
            reply = admin_messages.Tokens(
                [tokens.describe_token(token, now_us()) for token in stored_tokens]
            )
        case admin_messages.RevokeToken(public_id):
            reply = await tokens.revoke(store, public_id)
        case admin_messages.SetPassword(account, password):
            access.check_account(account)
            password_hash = await asyncio.to_thread(passwords.hash_password, password)
            await store.write(
                lambda writer: passwords.store_hash(writer, account, password_hash),
                by=access.CONSOLE_ACCOUNT,
            )
            reply = admin_messages.AccountName(account)
        case admin_messages.AddRole(principal, account, regions, address, origins):
            access.check_account(account)
            role_rules.check_rule(principal, regions)
            add_rule = partial(
                role_table.add_rule,
                principal=principal,
                account=account,
                regions=regions,
                address=address,
                origins=origins,
            )
            reply = _describe_rule(await store.write(add_rule, by=access.CONSOLE_ACCOUNT))
        case admin_messages.ListRoles():
            reply = admin_messages.AwsRoles(
                [_describe_rule(rule) for rule in await store.read(role_table.list_rules)]
            )
        case admin_messages.RemoveRole(rule_id):
            removed_rule = await store.write(
                lambda writer: role_table.remove_rule(writer, rule_id), by=access.CONSOLE_ACCOUNT
            )
            reply = _describe_rule(removed_rule)
        case admin_messages.ListAccounts():
            reply = admin_messages.Accounts(
                await store.read(lambda reader: accounts.list_accounts(reader, now_us()))
            )
        case admin_messages.ConnectAccount(account, openid_user):
            access.check_account(account)
            reply = await store.write(
                lambda writer: accounts.link_openid_user(writer, account, openid_user),
                by=access.CONSOLE_ACCOUNT,
            )
        case admin_messages.DisableAccount(account, new_owner):
            reply = await store.write(
                lambda writer: accounts.disable(writer, account, new_owner),
                by=access.CONSOLE_ACCOUNT,
            )
        case admin_messages.EnableAccount(account):
            reply = await store.write(
                lambda writer: accounts.enable(writer, account), by=access.CONSOLE_ACCOUNT
            )
    return cast("Reply", reply)  # mypy does not narrow a type variable in a match statement.


def _describe_rule(rule: RoleRule) -> admin_messages.AwsRole:
    return admin_messages.AwsRole(
        id=rule.id,
        role=rule.principal,
        account=rule.account,
        regions=list(rule.regions),
        depot=rule.address,
    )
