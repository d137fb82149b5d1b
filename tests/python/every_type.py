"""Round-trips every column type through VoltDB's Python client, including nulls and boundary values.

Usage: every_type.py PORT"""

import datetime
import sys
from decimal import Decimal

from voltdbclient import FastSerializer, VoltProcedure

import checks
from checks import (
    GRACEFUL_FAILURE, UNEXPECTED_FAILURE, USER_ABORT, equal, expect_error, scalar, succeeded, true
)

S = FastSerializer
TYPES = [S.VOLTTYPE_INTEGER, S.VOLTTYPE_TINYINT, S.VOLTTYPE_SMALLINT, S.VOLTTYPE_INTEGER, S.VOLTTYPE_BIGINT,
         S.VOLTTYPE_FLOAT, S.VOLTTYPE_DECIMAL, S.VOLTTYPE_STRING, S.VOLTTYPE_VARBINARY, S.VOLTTYPE_TIMESTAMP]

connection = FastSerializer("127.0.0.1", int(sys.argv[1]))


def call(name, types=(), parameters=()):
    return VoltProcedure(connection, name, list(types)).call(list(parameters))


def round_trip(row_id, *values):
    """Inserts a row and returns the values read back, without the key."""
    equal(scalar(call("EVERY_TYPE.insert", TYPES, [row_id, *values])), 1, "modified_tuples")
    (table,) = succeeded(call("EVERY_TYPE.select", [S.VOLTTYPE_INTEGER], [row_id])).tables
    (row,) = table.tuples
    equal(row[0], row_id, "id")
    equal([column.type for column in table.columns], TYPES, "column types")
    return [bytes(value) if column.type == S.VOLTTYPE_VARBINARY and value is not None else value
            for column, value in zip(table.columns[1:], row[1:])]


def assert_round_trip(row_id, *values):
    equal(round_trip(row_id, *values), list(values), f"row {row_id}")


def check_ordinary_values():
    noon = datetime.datetime(2024, 2, 29, 12, 0, 0, 123456)
    assert_round_trip(1, 1, 2, 3, 4, 1.5, Decimal("-1.5"), "Alewife", b"\x00\x01\xff", noon)


def check_nulls():
    assert_round_trip(2, *[None] * 9)


def check_boundary_values():
    max_decimal = Decimal("9" * 26 + "." + "9" * 12)
    late = datetime.datetime(9999, 12, 31, 23, 59, 59)
    early = datetime.datetime(1900, 1, 1)
    assert_round_trip(3, 127, 32767, 2**31 - 1, 2**63 - 1, 1.7e308, max_decimal, "é" * 100, bytes(range(256)), late)
    assert_round_trip(4, -127, -32767, -2**31 + 1, -2**63 + 1, -1.5e308, -max_decimal, "", b"", early)
    assert_round_trip(5, 0, 0, 0, 0, 5e-324, Decimal("0.000000000001"), "\x00\u20ac\U0001F687", b"\x00", early)


def check_invalid_value_error_names_column():
    row = [6, 1, 2, 3, 4, 1.5, Decimal(1), "text", b"raw", datetime.datetime(2024, 1, 1)]
    for position, kind, value, name in [
        (1, S.VOLTTYPE_INTEGER, 128, "tiny"),
        (2, S.VOLTTYPE_INTEGER, 2**15, "small"),
        (3, S.VOLTTYPE_BIGINT, 2**31, "whole"),
        (4, S.VOLTTYPE_STRING, "four", "big"),
        (7, S.VOLTTYPE_STRING, "x" * 101, "text"),
        (8, S.VOLTTYPE_VARBINARY, b"x" * 257, "raw"),
        (9, S.VOLTTYPE_STRING, "yesterday", "at"),
        (0, S.VOLTTYPE_INTEGER, None, "id"),
    ]:
        types, values = list(TYPES), list(row)
        types[position], values[position] = kind, value
        response = call("EVERY_TYPE.insert", types, values)
        expect_error(response, GRACEFUL_FAILURE, name)
    (table,) = succeeded(call("EVERY_TYPE.select", [S.VOLTTYPE_INTEGER], [6])).tables
    equal(table.tuples, [], "nothing was inserted")


def check_strings_convert_to_column_types():
    strings = [S.VOLTTYPE_STRING] * 10
    values = ["7", "1", "2", "3", "4", "1.5", "2.25", "x", "00ff", "2024-01-02 03:04:05.678901"]
    equal(scalar(call("EVERY_TYPE.insert", strings, values)), 1, "modified_tuples")
    (row,) = succeeded(call("EVERY_TYPE.select", [S.VOLTTYPE_INTEGER], [7])).tables[0].tuples
    equal(row[:8], [7, 1, 2, 3, 4, 1.5, Decimal("2.25"), "x"], "row")
    equal(bytes(row[8]), b"\x00\xff", "raw")
    equal(row[9], datetime.datetime(2024, 1, 2, 3, 4, 5, 678901), "at")


def check_abort_rolls_back():
    expect_error(call("InsertAndAbort", [S.VOLTTYPE_INTEGER, S.VOLTTYPE_STRING], [100, "not today"]),
            USER_ABORT, "not today")
    (table,) = succeeded(call("EVERY_TYPE.select", [S.VOLTTYPE_INTEGER], [100])).tables
    equal(table.tuples, [], "rows after rollback")


def check_server_survives_procedure_panic():
    expect_error(call("InsertAndPanic", [S.VOLTTYPE_INTEGER], [101]), UNEXPECTED_FAILURE)
    (table,) = succeeded(call("EVERY_TYPE.select", [S.VOLTTYPE_INTEGER], [101])).tables
    equal(table.tuples, [], "rows after rollback")
    equal(succeeded(call("@Ping")).status, 1, "@Ping")


def check_multi_partition_transaction():
    everywhere = scalar(call("CountEverywhere"))
    counted = succeeded(call("@AdHoc", [S.VOLTTYPE_STRING], ["SELECT COUNT(*) FROM every_type"])).tables[0].tuples
    equal([[everywhere]], counted, "total rows")
    true(everywhere >= 6, f"{everywhere} rows")


def check_a_directed_procedure_needs_a_destination():
    expect_error(call("CountHere"), GRACEFUL_FAILURE)


checks.run(dict(globals()))
connection.close()
