"""Locate the static assets, such as scripts and stylesheets, that web frameworks generate.

Only directories that are entirely public may be listed, because the reverse proxy serves their
files without consulting the application.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Final

from builder.detect.application import Application

ALL_FILES: Final = {"/": "app"}  # A static site publishes all of its files.
# Maps each framework to the URL path of its assets and to their directory in the package.
ASSETS_BY_DEPENDENCY: Final = {
    "next": ("/_next/static", "app/.next/static"),
    "nuxt": ("/_nuxt", "app/.output/public/_nuxt"),
    "@sveltejs/adapter-node": ("/_app/immutable", "app/build/client/_app/immutable"),
    "@remix-run/serve": ("/assets", "app/build/client/assets"),
    "@react-router/serve": ("/assets", "app/build/client/assets"),
    "@astrojs/node": ("/_astro", "app/dist/client/_astro"),
    "laravel/framework": ("/build", "app/public/build"),
    "rails": ("/assets", "app/public/assets"),
}
# Matches the Django setting STATIC_URL = "/static/" and captures "static".
STATIC_URL: Final = re.compile(
    r"""(?m)^STATIC_URL\s*=\s*["']/?([\w-]+(?:/[\w-]+)*)/["']\s*(?:#.*)?$"""
)
# Matches the Django setting STATIC_ROOT = BASE_DIR / "staticfiles" and captures "staticfiles".
STATIC_ROOT: Final = re.compile(
    r"""(?m)^STATIC_ROOT\s*=\s*(?:os\.path\.join\(|str\()?BASE_DIR\s*[,/]\s*["'](static\w*)/?["']\)?\s*(?:#.*)?$"""
)
# Django serves no static files in production without one of these packages.
STATIC_MIDDLEWARE: Final = re.compile(r"(?im)^[^#\n]*\b(?:whitenoise|servestatic)\b")


def find_framework_assets(names: Collection[str]) -> dict[str, str]:
    """Map URL paths to asset directories for an application with these dependencies."""
    return dict(location for name, location in ASSETS_BY_DEPENDENCY.items() if name in names)


def find_django_assets(application: Application) -> dict[str, str]:
    """Map STATIC_URL to the output directory of `collectstatic`.

    Return an empty dict unless the Django settings define both with simple expressions.
    """
    for _path, text in application.iter_sources(".py"):
        if (url := STATIC_URL.search(text)) and (root := STATIC_ROOT.search(text)):
            return {f"/{url[1]}": f"app/{root[1]}"}
    return {}
