"""A request stores an order in PostgreSQL and queues it in Redis, and the worker confirms it."""

import time

import redis
from django.conf import settings
from django.db import Error, connection
from django.http import HttpResponse
from django.urls import path


def run(statement, *values):
    with connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


def create_table():
    run("CREATE TABLE IF NOT EXISTS orders (name text PRIMARY KEY, is_confirmed boolean)")


def confirm_forever():
    queue = redis.from_url(settings.REDIS_URL)
    while True:
        try:
            _, name = queue.blpop("orders")
            run("UPDATE orders SET is_confirmed = true WHERE name = %s", name.decode())
        except (Error, redis.RedisError):
            connection.close()
            time.sleep(0.2)


def add_order(_, name):
    run("INSERT INTO orders VALUES (%s, false)", name)
    redis.from_url(settings.REDIS_URL).rpush("orders", name)
    return HttpResponse("stored")


def list_orders(_, condition):
    rows = run(f"SELECT name FROM orders WHERE {condition}")
    return HttpResponse(" ".join(name for (name,) in rows))


urlpatterns = [
    path("", list_orders, {"condition": "true"}),
    path("confirmed", list_orders, {"condition": "is_confirmed"}),
    path("add/<name>", add_order),
]
