"""The database of a service: a file of SQLite, or a database of PostgreSQL if SHOP_DATABASE has its URL."""

import os
import queue
import sqlite3
from contextlib import contextmanager
from urllib.parse import urlsplit

import quorate

SERVER = os.environ.get("SHOP_DATABASE", "")
CONNECTIONS = 4

# The table of `quorate.once`. Each service with steps has its own.
SAGA_OPERATION = """CREATE TABLE IF NOT EXISTS saga_operation (
    saga text, step text, operation text, requested_by text NOT NULL, status integer, response text,
    PRIMARY KEY (saga, step, operation))"""


def url_of(name):
    return urlsplit(SERVER)._replace(path=f"/shop_{name}").geturl()


def connect(name):
    if not SERVER:
        return sqlite3.connect(f"{name}.db", timeout=10, isolation_level=None, check_same_thread=False)

    import psycopg

    return psycopg.connect(url_of(name), autocommit=True, connect_timeout=10, options="-c statement_timeout=10s")


class Database:
    def __init__(self, name):
        self.name = name
        self.idle = queue.LifoQueue()
        for _ in range(CONNECTIONS):
            self.idle.put(None)

    def create(self, *statements):
        """Creates the database if it is missing, and runs the statements."""
        if SERVER:
            import psycopg

            with psycopg.connect(SERVER, autocommit=True, connect_timeout=10) as server:
                if not server.execute("SELECT 1 FROM pg_database WHERE datname = %s", [f"shop_{self.name}"]).rowcount:
                    server.execute(f"CREATE DATABASE shop_{self.name}")

        with self.transaction() as sql:
            for statement in statements:
                sql(statement)

    @contextmanager
    def connection(self):
        """Lends a connection, and a function that runs a statement on it."""
        connection = self.idle.get(timeout=10)
        try:
            connection = connection or connect(self.name)
            yield connection, lambda text, *values: connection.execute(text.replace("?", "%s" if SERVER else "?"), values)
        except BaseException:
            # Closing it rolls back. It may be broken, too.
            if connection:
                connection.close()
            connection = None
            raise
        finally:
            self.idle.put(connection)

    @contextmanager
    def transaction(self):
        with self.connection() as (_, sql):
            sql("BEGIN" if SERVER else "BEGIN IMMEDIATE")
            yield sql
            sql("COMMIT")

    def rows(self, text, *values):
        with self.connection() as (_, sql):
            return sql(text, *values).fetchall()

    def once(self, headers, effect):
        """Runs `effect(sql, order id)` as a step of an order, however often the request comes."""
        # The id of an order is never used again. So if a restore has lost its saga, the next run continues the first one.
        headers = {**headers, "saga-run": "1"}
        with self.connection() as (connection, sql):
            return quorate.once(connection, "format" if SERVER else "qmark", headers, lambda: effect(sql, headers["saga-id"]))
