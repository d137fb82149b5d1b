"""Loads data with unmodified psycopg, asyncpg, pandas and ADBC. The argument is the server URL."""

import asyncio
import io
import sys
from datetime import UTC, date, datetime, time
from decimal import Decimal
from unittest import TestCase

import adbc_driver_postgresql.dbapi as adbc
import asyncpg
import pandas
import psycopg
import pyarrow
import sqlalchemy

URL = sys.argv[1]
NOON = datetime(2026, 3, 1, 12, 0, 0, 250000)
NOON_UTC = NOON.replace(tzinfo=UTC)
ROWS = [(n, f'a\t,"{n}\n', Decimal("1.50"), NOON_UTC) for n in range(1000)] + [(1000, None, None, None)]
equal, raises = TestCase().assertEqual, TestCase().assertRaises
db = psycopg.connect(URL, autocommit=True)


def take():
    return sorted(db.execute("DELETE FROM loaded RETURNING *").fetchall())


def psycopg_3():
    cursor, insert = db.cursor(), "INSERT INTO loaded VALUES (%s, %s, %s, %s) RETURNING id"
    for returning in [False, True]:
        with raises(psycopg.errors.UniqueViolation):
            cursor.executemany(insert, ROWS + ROWS[:1], returning=returning)
        equal(take(), [])
        cursor.executemany(insert, ROWS, returning=returning)
        equal(take(), ROWS)
    equal([result.fetchone() for result in cursor.results()], [row[:1] for row in ROWS])
    with raises(psycopg.errors.UniqueViolation), db.pipeline():
        equal(db.execute(insert, ROWS[0]).fetchone(), (0,))
        equal(db.execute("SELECT COUNT(*) FROM loaded").fetchone(), (1,))
        db.execute(insert, ROWS[0])
    equal(take(), [])
    for format in ["text", "binary"]:
        with cursor.copy(f"COPY loaded FROM STDIN (FORMAT {format})") as copy:
            copy.set_types(["int4", "text", "numeric", "timestamptz"])
            for row in ROWS:
                copy.write_row(row)
        equal((cursor.rowcount, take()), (len(ROWS), ROWS))
    with raises(KeyError), cursor.copy("COPY loaded FROM STDIN") as copy:
        copy.write_row(ROWS[0])
        raise KeyError
    equal(take(), [])
    # Decoding stops at the size limit, before it reaches the invalid value.
    with raises(psycopg.errors.ProgramLimitExceeded):
        db.execute("SELECT %s::numeric[], %s::integer", ["{" + "1e-999," * 20_000 + "0}", "invalid"])


async def async_pg():
    connection, insert = await asyncpg.connect(URL), "INSERT INTO loaded VALUES ($1, $2, $3, $4)"
    for load in [
        lambda rows: connection.executemany(insert, rows),
        lambda rows: connection.copy_records_to_table("loaded", records=rows),
    ]:
        with raises(asyncpg.UniqueViolationError):
            await load(ROWS + ROWS[:1])
        equal(take(), [])
        await load(ROWS)
        equal(take(), ROWS)
    # asyncpg aborts a batch that it has partly sent if it cannot encode a later row.
    with raises(asyncpg.DataError):
        await connection.executemany(insert, [(n, "x" * 999, None, None) for n in [*range(500), "bad"]])
    equal(await connection.fetchval("INSERT INTO loaded (id) VALUES (1), (2) RETURNING id"), 1)
    source = io.BytesIO(b"id\n3\n")
    await connection.copy_to_table("loaded", source=source, columns=["id"], format="csv", header=True)
    equal([row[0] for row in take()], [1, 2, 3])
    await connection.close()


def to_sql(driver):
    url = URL.replace("postgresql:", f"postgresql+{driver}:")
    engine = sqlalchemy.create_engine(url, isolation_level="AUTOCOMMIT")
    row = {"big": -(2**40), "small": 1, "AmountUsd": 0.1, "single": 0.5, "flag": True, "text": "it's"}
    row |= {"kind": "a", "local": NOON, "utc": NOON_UTC, "day": date(2026, 3, 1), "time": time(1, 2, 3)}
    types = {"big": "Int64", "small": "Int16", "single": "float32", "flag": "boolean", "kind": "category"}
    frame, name = pandas.DataFrame([row] * 399 + [{}]).astype(types), f"frame_{driver}"
    expected = [(n, *row.values()) for n in range(399)] + [(399, *[None] * len(row))]
    for options, rows in [
        ({}, expected),
        ({"if_exists": "append", "method": "multi"}, [row for row in expected for _ in range(2)]),
        ({"if_exists": "replace", "index": False, "chunksize": 300}, [row[1:] for row in expected]),
    ]:
        frame.to_sql(name, engine, **options)
        equal(db.execute(f"SELECT * FROM {name} ORDER BY 1").fetchall(), rows)
    equal(list(pandas.read_sql_table(name, engine).columns), list(row))


def arrow():
    row = {"id": 1, "score": 0.5, "flag": True, "name": "ä", "photo": b"\0", "amount": Decimal("-1.25")}
    row |= {"day": date(2026, 3, 1), "local": NOON, "utc": NOON_UTC}
    table = pyarrow.Table.from_pylist([row, {}])
    with adbc.connect(URL, autocommit=True) as connection, connection.cursor() as cursor:
        for mode, copies in [("create", 1), ("append", 2), ("create_append", 3), ("replace", 1)]:
            equal(cursor.adbc_ingest("arrows", table, mode=mode), 2)
            expected = [tuple(row.values())] * copies + [(None,) * len(row)] * copies
            equal(db.execute("SELECT * FROM arrows ORDER BY id").fetchall(), expected)
        with raises(adbc.Error):
            cursor.adbc_ingest("arrows", table, mode="create")


db.execute("CREATE TABLE loaded (id integer PRIMARY KEY, words text, amount numeric(9, 2), at timestamptz)")
psycopg_3()
asyncio.run(async_pg())
to_sql("psycopg2")
to_sql("psycopg")
arrow()
print("done")
