"""Tests unmodified Python PostgreSQL drivers, SQLAlchemy and pandas. The argument is the server URL."""

import asyncio
import io
import sys
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from uuid import UUID

import adbc_driver_postgresql.dbapi as adbc
import asyncpg
import pandas
import psycopg
import psycopg2
import sqlalchemy

URL = sys.argv[1]
OPENED = datetime(2026, 3, 1, 12, 30, 0, 250000, UTC)
ANN = (1, "Ann", 2, Decimal("-12345.067"), 0.5, OPENED, b"\x00\xff")
BOB = (2, 'B\to,"b"', None, None, None, None, None)
ALL = "SELECT * FROM accounts ORDER BY id"


def equal(found, expected):
    assert found == expected, f"expected {expected!r}, found {found!r}"


def raises(kind, action):
    try:
        action()
    except kind as error:
        return error
    raise AssertionError(f"no {kind.__name__}")


def psycopg_3():
    with psycopg.connect(URL, autocommit=True) as connection:
        for binary, mark in [(False, "%t"), (True, "%b")]:
            cursor = connection.cursor(binary=binary)
            equal(cursor.execute(ALL).fetchall(), [ANN, BOB])
            names = [column.name for column in cursor.description]
            equal((cursor.description[3].precision, cursor.description[3].scale), (38, 12))
            matches = " AND ".join(f"{name} = {mark}" for name in names)
            equal(cursor.execute(f"SELECT id FROM accounts WHERE {matches}", ANN).fetchall(), [(1,)])
            values = (True, date(1999, 12, 31), timedelta(days=3, seconds=5), [1, None, 3], ["a b", 'c"'])
            types = ["boolean", "date", "interval", "bigint[]", "text[]"]
            casts = ", ".join(f"{mark}::{name}" for name in types)
            equal(cursor.execute(f"SELECT {casts}", values, prepare=True).fetchone(), values)
        cursor = connection.cursor()
        cursor.executemany("INSERT INTO notes (id, words) VALUES (%s, %s)", [(1, "a"), (2, "b")])
        equal(cursor.execute("UPDATE notes SET written = %s", [OPENED]).rowcount, 2)
        raises(psycopg.IntegrityError, lambda: cursor.execute("INSERT INTO notes (id) VALUES (1)"))
        equal(cursor.execute("DELETE FROM notes WHERE written = %s", [OPENED]).rowcount, 2)
        with cursor.copy("COPY accounts TO STDOUT (FORMAT binary)") as copy:
            copy.set_types(["int8", "text", "int2", "numeric", "float8", "timestamptz", "bytea"])
            equal(sorted(copy.rows()), [ANN, BOB])
    with psycopg.connect(URL) as connection:
        with connection.cursor(name="numbers") as cursor:
            cursor.itersize = 7
            equal(list(cursor.execute("SELECT * FROM generate_series(1, 20)")), [(n + 1,) for n in range(20)])
        with connection.transaction():
            raises(psycopg.errors.UndefinedTable, lambda: nested_failure(connection))
            equal(connection.execute("SELECT COUNT(*) FROM accounts").fetchone(), (2,))


def nested_failure(connection):
    with connection.transaction():
        connection.execute("SELECT * FROM nowhere")


def psycopg_2():
    connection = psycopg2.connect(URL)
    cursor = connection.cursor()
    matches = "name = %s AND tier IN %s AND balance = %s AND score = %s AND opened = %s AND photo = %s"
    cursor.execute(f"SELECT * FROM accounts WHERE {matches}", ("Ann", (1, 2), *ANN[3:]))
    equal([(*row[:-1], bytes(row[-1])) for row in cursor], [ANN])
    file = io.StringIO()
    cursor.copy_expert("COPY (SELECT id, name, tier FROM accounts ORDER BY id) TO STDOUT CSV HEADER", file)
    equal(file.getvalue(), 'id,name,tier\n1,Ann,2\n2,"B\to,""b""",\n')
    connection.close()


def reflection(driver):
    engine = sqlalchemy.create_engine(URL.replace("postgresql:", f"postgresql+{driver}:"))
    inspector = sqlalchemy.inspect(engine)
    assert {"accounts", "notes", "notices"} <= set(inspector.get_table_names())
    assert "tiers" in inspector.get_view_names() and "public" in inspector.get_schema_names()
    assert "GROUP BY" in inspector.get_view_definition("tiers")
    assert inspector.has_table("accounts") and not inspector.has_table("nowhere")
    accounts = sqlalchemy.Table("accounts", sqlalchemy.MetaData(), autoload_with=engine)
    types = ["BIGINT", "VARCHAR(40)", "SMALLINT", "NUMERIC(38, 12)", "DOUBLE PRECISION", "TIMESTAMP", "BYTEA"]
    equal([str(column.type) for column in accounts.columns], types)
    equal([column.nullable for column in accounts.columns], [False] * 2 + [True] * 5)
    assert "'nobody'" in accounts.c.name.server_default.arg.text
    equal((accounts.primary_key.name, accounts.primary_key.columns.keys()), ("accounts_key", ["id"]))
    indexes = [(index.name, index.columns.keys()) for index in accounts.indexes]
    equal(indexes, [("accounts_by_tier", ["tier", "opened"])])
    equal([key["column_names"] for key in inspector.get_unique_constraints("accounts")], [["id", "name"]])
    with engine.connect() as connection:
        equal(connection.execute(accounts.select().where(accounts.c.name == "Ann")).all(), [ANN])
    frame = pandas.read_sql_table("accounts", engine).sort_values("id")
    equal((list(frame["name"]), frame["opened"].iloc[0]), ([ANN[1], BOB[1]], OPENED))
    equal(list(pandas.read_sql("SELECT SUM(members) AS n FROM tiers", engine)["n"]), [2])


def arrow():
    with adbc.connect(URL) as connection, connection.cursor() as cursor:
        cursor.execute(ALL)
        ann, bob = [tuple(row.values()) for row in cursor.fetch_arrow_table().to_pylist()]
        equal(((*ann[:3], Decimal(ann[3]), *ann[4:]), bob), (ANN, BOB))
        equal(connection.adbc_get_table_schema("notes").names, ["id", "words", "written"])


async def asyncpg_arrays():
    """asyncpg looks up each array type in pg_type, and resets a connection when it returns to the pool."""
    samples = [
        ("bool", True),
        ("int2 int4 int8 oid", 7),
        ("float4 float8", 0.5),
        ("numeric", Decimal("1.50")),
        ("text varchar name", 'a "b"'),
        ("bytea", b"\x00\xff"),
        ("uuid", UUID(int=1)),
        ("json jsonb", '{"a": [1.0]}'),
        ("date", date(1999, 12, 31)),
        ("time", time(1, 2, 3)),
        ("timestamp", datetime(2026, 3, 1)),
        ("timestamptz", OPENED),
        ("interval", timedelta(days=3, seconds=5)),
    ]
    async with asyncpg.create_pool(URL, min_size=1, max_size=1) as pool:
        equal(tuple(await pool.fetchrow("SELECT * FROM accounts WHERE id = ANY($1)", [1])), ANN)
        for name, value in [(name, value) for names, value in samples for name in names.split()]:
            async with pool.acquire() as connection:
                statement = await connection.prepare(f"SELECT $1::{name}[], $2::{name}")
                equal([parameter.name for parameter in statement.get_parameters()], [f"{name}[]", name])
                for array in [[value, None], [], None]:
                    equal(tuple(await statement.fetchrow(array, value)), (array, value))


asyncio.run(asyncio.wait_for(asyncpg_arrays(), 120))
psycopg_3()
psycopg_2()
reflection("psycopg2")
reflection("psycopg")
arrow()
print("done")
