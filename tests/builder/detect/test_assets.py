"""Tests that generated plans map URL prefixes to static asset directories."""

from __future__ import annotations

import pytest

from builder.outputs.metadata import render_service_toml
from builder.plan.plan_toml import read_plan
from hart.runtime.assets import parse_assets
from hart.toml import loads
from tests.support.builder.sample_applications import EXPRESS, generate_plan_for

NEXT = (
    '{"name": "shop", "scripts": {"build": "next build", "start": "next start"}, "dependencies": '
    '{"next": "15"}}'
)
DJANGO = {
    "requirements.txt": "django\ngunicorn\n",
    "manage.py": 'os.environ.setdefault("DJANGO_SETTINGS_MODULE", "shop.settings")\n',
    "shop/wsgi.py": "application = get_wsgi_application()\n",
}


@pytest.mark.parametrize(
    ("files", "expected"),
    [
        ({"index.html": ""}, {"/": "app"}),
        ({"package.json": NEXT}, {"/_next/static": "app/.next/static"}),
        ({"package.json": '{"name": "shop"}', "server.js": EXPRESS}, {}),
        (
            DJANGO
            | {
                "shop/settings.py": (
                    "STATIC_URL = 'static/'\nSTATIC_ROOT = BASE_DIR / 'staticfiles'\n"
                )
            },
            {"/static": "app/staticfiles"},
        ),
        # Serving the project's root directory would expose its source code.
        (DJANGO | {"shop/settings.py": "STATIC_URL = '/static/'\nSTATIC_ROOT = BASE_DIR\n"}, {}),
    ],
)
def test_asset_directories_are_detected_for_each_framework(
    files: dict[str, str], expected: dict[str, str]
) -> None:
    service = read_plan(generate_plan_for(files).files["plan.toml"], thing="plan.toml").service
    assert service is not None
    assert (
        parse_assets(
            loads(render_service_toml(service) or "", thing="service.toml"), subject="service.toml"
        )
        == expected
    )


@pytest.mark.parametrize(
    ("middleware", "expected"),
    [("", {"/static": "app/staticfiles"}), ("whitenoise.middleware.WhiteNoiseMiddleware", None)],
)
def test_the_proxy_serves_djangos_static_files_unless_a_middleware_does(middleware, expected):
    settings = "STATIC_URL = 'static/'\nSTATIC_ROOT = BASE_DIR / 'staticfiles'\n"
    files = DJANGO | {"shop/settings.py": f"{settings}MIDDLEWARE = ['{middleware}']\n"}
    service = read_plan(generate_plan_for(files).files["plan.toml"], thing="plan.toml").service
    tables = loads(render_service_toml(service) or "", thing="service.toml")
    assert tables.get("static") == expected
    assert tables["assets"] == {"/static": "app/staticfiles"}
