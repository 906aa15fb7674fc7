"""Name this service's database, or another one if the server lets the service open it."""

import os

import psycopg
from flask import Flask

app = Flask(__name__)


@app.get("/")
@app.get("/open/<name>")
def open_database(name=None):
    try:
        with psycopg.connect(os.environ["DATABASE_URL"], dbname=name) as connection:
            return connection.execute("SELECT current_database()").fetchone()[0]
    except psycopg.OperationalError as error:
        return str(error), 403 if name else 500
