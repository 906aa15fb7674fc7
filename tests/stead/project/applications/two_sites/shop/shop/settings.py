import os

import dj_database_url

SECRET_KEY = "only for tests"  # noqa: S105
ALLOWED_HOSTS = os.environ.get("ALLOWED_HOSTS", "").split(",")
ROOT_URLCONF = "shop.orders"
WSGI_APPLICATION = "shop.wsgi.application"
DATABASES = {"default": dj_database_url.config()}
REDIS_URL = os.environ.get("REDIS_URL", "")
