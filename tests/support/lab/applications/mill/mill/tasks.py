"""A task and a job, each of which takes 20 seconds and then records that it has finished."""

import os
import time

from celery import Celery
from django.conf import settings
from django.db import connection

os.environ.setdefault("DJANGO_SETTINGS_MODULE", "mill.settings")
app = Celery("mill", broker=settings.REDIS_URL)


def record(kind, number):
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO events VALUES (%s, %s)", [kind, number])


@app.task
def grind(number):
    time.sleep(20)
    record("task", number)


def report():
    minute = time.time_ns() // 60_000_000_000
    time.sleep(20)
    record("job", minute)
