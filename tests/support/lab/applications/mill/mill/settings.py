import os

import dj_database_url

SECRET_KEY = os.environ["SECRET_KEY"]
ALLOWED_HOSTS = os.environ.get("ALLOWED_HOSTS", "").split(",")
INSTALLED_APPS = ["mill"]
ROOT_URLCONF = "mill.urls"
WSGI_APPLICATION = "mill.wsgi.application"
DATABASES = {"default": dj_database_url.parse(os.environ["DATABASE_URL"])}
REDIS_URL = os.environ.get("REDIS_URL", "")
GREETING = os.environ.get("GREETING", "hello")
