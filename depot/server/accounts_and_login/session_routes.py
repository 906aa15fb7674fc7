"""HTTP handlers for signing in and out, from the command line and in the browser.

The command line uses these routes under the API prefix:

- `POST /v1/sign-in` takes `account` and `password`, and returns `token`, `expires_at` and other
  details of the token.
- `POST /v1/login` returns `code`, `secret`, `page` and `wait_s`. The user then confirms the code at
  `page`.
- `POST /v1/login/CODE` takes the `secret`. It returns 202 until the code is confirmed, and then the
  same response as `/v1/sign-in`.
- `GET /v1/authenticate/SECRET` returns 401 until the code is confirmed, and then a session in
  Habitat Builder's format.

The browser uses these routes outside the prefix. Forms are shown on GET and submitted with POST.

- `/sign-in` is a form with `account`, `password` and `next`, the page to return to.
- `/sign-in/confirm` is a form in which a signed-in user confirms a command-line `code`.
- `/sign-in/password` is a form with the current `password` and the `new` one.
- `POST /sign-out` revokes the session.

Credentials are checked in sign_in.py and login_codes.py. See also openid_routes.py for OpenID
Connect, role_sign_in.py for AWS hosts, and session_cookie.py for the cookie and CSRF protection.
"""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Awaitable, Callable
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import quote, urlsplit

from aiohttp import web

from depot import routes
from depot.server.access import LOGIN_ACCOUNT, Scope, Verb
from depot.server.accounts_and_login import login_codes, role_sign_in, session_cookie
from depot.server.accounts_and_login.profile_routes import get_email
from depot.server.accounts_and_login.sign_in import (
    AUTHENTICATOR,
    Authenticator,
    create_session,
    get_client_address,
)
from depot.server.admin_messages import NewToken
from depot.server.request import RequestContext
from depot.server.responses import json_response
from depot.server.store import now_us
from steadlib import limits
from steadlib.errors import DeniedError, SteadError, UsageError
from steadlib.web.same_site import check_same_site

if TYPE_CHECKING:
    from steadlib.web.pages import Pages

# The lifetime of a token issued by `stead depot login`.
LOGIN_TOKEN_LIFETIME_S: Final = 30 * 86_400
# The interval at which the client polls for confirmation of its code.
LOGIN_POLL_INTERVAL_S: Final = 2.0
NO_CACHE: Final = {"Cache-Control": "no-store"}


# Command-line sign-in.


async def sign_in(context: RequestContext) -> web.Response:
    """Exchange an account name and password for an access token."""
    body = await context.json()
    return json_response(
        await _sign_in_with_password(
            context, body.get("account"), body.get("password"), LOGIN_TOKEN_LIFETIME_S
        ),
        headers=NO_CACHE,
    )


async def _sign_in_with_password(
    context: RequestContext, account: Any, password: Any, lifetime_s: int
) -> NewToken:
    if not isinstance(account, str) or not isinstance(password, str):
        raise UsageError("this request", "has no account or password")
    await context.request.app[AUTHENTICATOR].verify_password(
        context.depot.store, account, password, get_client_address(context.request)
    )
    return await create_session(context.depot.store, account, lifetime_s)


async def start_login(context: RequestContext) -> web.Response:
    """Start a sign-in, and return a code to confirm in a browser and a secret to poll with."""
    code = login_codes.generate_code()
    secret = secrets.token_urlsafe(32)
    address = get_client_address(context.request)
    await context.depot.store.write(
        lambda writer: login_codes.add_code(writer, code, secret, address), by=LOGIN_ACCOUNT
    )
    return json_response(
        {
            "code": code,
            "secret": secret,
            "page": f"/sign-in/confirm?code={code}",
            "wait_s": LOGIN_POLL_INTERVAL_S,
        },
        headers=NO_CACHE,
    )


async def poll_login(context: RequestContext) -> web.Response:
    """Exchange a sign-in's secret for an access token, or return 202 until it is confirmed."""
    code = context.path_parameter("code")
    secret = (await context.json()).get("secret")
    if not isinstance(secret, str):
        raise UsageError("this request", "has no secret")
    login_code = await context.read(lambda reader: login_codes.find(reader, code, now_us(), secret))
    if login_code.account_id is None:
        return json_response({}, status=202, headers=NO_CACHE)
    account = await context.depot.store.write(
        lambda writer: login_codes.consume(writer, code, secret), by=LOGIN_ACCOUNT
    )
    return json_response(
        await create_session(context.depot.store, account, LOGIN_TOKEN_LIFETIME_S), headers=NO_CACHE
    )


async def authenticate(context: RequestContext) -> web.Response:
    """Exchange the single-use secret of a confirmed login for a session."""
    secret = context.path_parameter("code")
    login_code = await context.read(
        lambda reader: login_codes.find_confirmed(reader, secret, now_us())
    )
    if login_code is None or login_code.account_id is None:
        cause = "is unknown, already used, or not yet confirmed"
        raise DeniedError(
            "login",
            cause,
            next="POST /login, confirm its code at `page`, then use its secret here",
            status=401,
        )
    code, account_id = login_code.code, login_code.account_id
    name = await context.depot.store.write(
        lambda writer: login_codes.consume(writer, code, secret), by=LOGIN_ACCOUNT
    )
    new_token = await create_session(context.depot.store, name, LOGIN_TOKEN_LIFETIME_S)
    email = await context.read(lambda reader: get_email(reader, account_id))
    body = {
        "id": str(account_id),
        "name": name,
        "email": email,
        "token": new_token.token,
        # Habitat Builder's format requires these two fields, which this depot does not use.
        "flags": 0,
        "oauth_token": "",
    }
    return json_response(body, headers=NO_CACHE)


HANDLERS: Final = {
    routes.SIGN_IN: sign_in,
    routes.LOGIN_START: start_login,
    routes.LOGIN_COLLECT: poll_login,
    routes.AUTHENTICATE: authenticate,
    **role_sign_in.HANDLERS,
}


def set_up_app(app: web.Application) -> None:
    """Set up the state that all sign-in requests to a server share."""
    app[AUTHENTICATOR] = Authenticator(asyncio.get_running_loop().time)
    role_sign_in.set_up_app(app)


# Browser sign-in.


@lru_cache(maxsize=4)
def _load_pages(base: str) -> Pages:
    from steadlib.web.pages import Pages

    return Pages(Path(__file__).parent / "templates", base=base, site="Stead depot")


def get_page_base(context: RequestContext) -> str:
    """Return the URL path of the web pages: the API prefix without its last segment."""
    return context.depot.prefix.rpartition("/")[0]


def render_page(
    context: RequestContext, template: str, status: int = 200, **values: Any
) -> web.Response:
    from steadlib.web.pages import HEADERS

    text = _load_pages(get_page_base(context)).render(template, values)
    return web.Response(
        text=text, status=status, content_type="text/html", headers=HEADERS | NO_CACHE
    )


def _render_sign_in_page(
    context: RequestContext,
    status: int = 200,
    *,
    account: str = "",
    error: str = "",
    next_path: str,
) -> web.Response:
    issuer = context.depot.openid.issuer if context.depot.openid else ""
    return render_page(
        context,
        "sign_in.html",
        status,
        account=account,
        error=error,
        next=next_path,
        provider=urlsplit(issuer).netloc,
    )


async def sign_in_page(context: RequestContext) -> web.Response:
    return _render_sign_in_page(
        context, next_path=context.safe_redirect_path(context.request.query.get("next"))
    )


async def submit_sign_in_form(context: RequestContext) -> web.Response:
    check_same_site(context.request.method, context.request.headers, context.request.host)
    form = await context.form()
    next_path = context.safe_redirect_path(form.get("next"))
    try:
        new_token = await _sign_in_with_password(
            context, form.get("account"), form.get("password"), limits.SESSION_S
        )
    except SteadError as error:
        response = _render_sign_in_page(
            context,
            routes.status_of(error),
            account=form.get("account", ""),
            error=error.cause,
            next_path=next_path,
        )
        if isinstance(retry_after_s := error.data.get("retry_after_s"), int):
            response.headers["Retry-After"] = str(retry_after_s)
        return response
    return redirect_with_session(context, new_token, next_path)


def redirect_with_session(
    context: RequestContext, new_token: NewToken, next_path: str
) -> web.Response:
    """Set the new session's cookie and redirect to a page of this depot."""
    response = web.Response(status=303, headers={"Location": next_path, **NO_CACHE})
    session_cookie.set_token(context.request, response, new_token)
    return response


async def sign_out(context: RequestContext) -> web.Response:
    if (token := context.token) is not None:
        await context.write(lambda writer: writer.revoke_token(token.public_id), token)
    response = web.Response(
        status=303, headers={"Location": f"{get_page_base(context)}/", **NO_CACHE}
    )
    session_cookie.clear(response)
    return response


def _redirect_to_sign_in(context: RequestContext, next_path: str) -> web.Response:
    """Redirect to the sign-in page, which then continues to `next_path`."""
    next_page = quote(f"{get_page_base(context)}{next_path}", safe="")
    return web.Response(
        status=303,
        headers={"Location": f"{get_page_base(context)}/sign-in?next={next_page}", **NO_CACHE},
    )


async def password_page(context: RequestContext) -> web.Response:
    if context.token is None:
        return _redirect_to_sign_in(context, "/sign-in/password")
    provider = urlsplit(context.depot.openid.issuer).netloc if context.depot.openid else ""
    return render_page(
        context,
        "password.html",
        account=context.token.account,
        error="",
        done=False,
        provider=provider,
    )


async def submit_password_form(context: RequestContext) -> web.Response:
    """Change the signed-in user's password.

    The current password is required, in case the browser was left unattended.
    """
    if context.token is None:
        return _redirect_to_sign_in(context, "/sign-in/password")
    form = await context.form()
    account = context.token.account
    authenticator = context.request.app[AUTHENTICATOR]
    try:
        await authenticator.verify_password(
            context.depot.store,
            account,
            form.get("password", ""),
            get_client_address(context.request),
        )
        await authenticator.change_password(context.depot.store, account, form.get("new", ""))
    except SteadError as error:
        return render_page(
            context,
            "password.html",
            routes.status_of(error),
            account=account,
            error=error.describe(),
            done=False,
            provider="",
        )
    return render_page(context, "password.html", account=account, error="", done=True)


async def confirm_page(context: RequestContext) -> web.Response:
    code = login_codes.normalize(context.request.query.get("code", ""))
    if context.token is None:
        return _redirect_to_sign_in(context, f"/sign-in/confirm?code={code}")
    token = await context.authorize(Scope(Verb.ADMIN))
    login_code = await context.read(lambda reader: login_codes.find(reader, code, now_us()))
    is_done = login_codes.is_confirmed(login_code, token.account_id)
    return render_page(
        context,
        "confirm.html",
        code=code,
        address=login_code.address,
        account=token.account,
        done=is_done,
    )


async def submit_confirm_form(context: RequestContext) -> web.Response:
    """Confirm a command-line login code.

    The client receives all of the account's rights, so a restricted token cannot confirm it.
    """
    token = await context.authorize(Scope(Verb.ADMIN))
    form = await context.form()
    code = login_codes.normalize(form.get("code", ""))
    await context.write(
        lambda writer: login_codes.confirm(writer, code, token.account_id, token.account), token
    )
    return render_page(
        context, "confirm.html", code=code, address="", account=token.account, done=True
    )


Page = Callable[[RequestContext], Awaitable[web.Response]]
PAGES: Final[dict[tuple[str, str], Page]] = {
    ("GET", "/sign-in"): sign_in_page,
    ("POST", "/sign-in"): submit_sign_in_form,
    ("POST", "/sign-out"): sign_out,
    ("GET", "/sign-in/password"): password_page,
    ("POST", "/sign-in/password"): submit_password_form,
    ("GET", "/sign-in/confirm"): confirm_page,
    ("POST", "/sign-in/confirm"): submit_confirm_form,
}
