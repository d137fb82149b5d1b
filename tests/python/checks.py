"""Assertions, metro test data and a minimal test runner for the VoltDB Python programs."""

import sys
import traceback

SUCCESS = 1
USER_ABORT = -1
GRACEFUL_FAILURE = -2
UNEXPECTED_FAILURE = -3

STATIONS = [
    "Alewife", "Davis Square", "Porter Square", "Harvard", "Central Square", "Kendall Square", "Charles MGH",
    "Park Street", "Downtown Crossing", "South Station", "Broadway", "Andrew Square", "JFK/U Mass", "Savin Hill",
    "Fields Corner", "Shawmut", "Ashmont",
]

# A fixed base time in milliseconds. Callers supply event times, so the checks do not depend on the clock.
MORNING_MS = 1_700_000_000_000


def equal(actual, expected, label=""):
    if actual != expected:
        raise AssertionError(f"{label}: got {actual!r}, expected {expected!r}")


def true(condition, label):
    if not condition:
        raise AssertionError(label)


def succeeded(response):
    """Asserts that the call succeeded and returns the response."""
    true(response.status == SUCCESS, f"status {response.status}: {response.statusString}")
    return response


def expect_error(response, status, *words):
    """Asserts that the response has `status` and that its message contains all `words`, ignoring case."""
    equal(response.status, status, response.statusString)
    for word in words:
        true(word.lower() in (response.statusString or "").lower(), f"{word!r} in {response.statusString!r}")


def names(table):
    return [column.name for column in table.columns]


def rows(table):
    """Returns a table's rows as dictionaries."""
    return [dict(zip(names(table), row)) for row in table.tuples]


def scalar(response):
    """Returns the value of a response that has one table with one row and one column."""
    succeeded(response)
    equal(len(response.tables), 1, "tables")
    (row,) = response.tables[0].tuples
    (value,) = row
    return value


def run(checks):
    """Runs the `check_*` functions in definition order and reports the failures."""
    failed = []
    for name, check in checks.items():
        if name.startswith("check_"):
            try:
                check()
                print("ok", name, flush=True)
            except Exception:
                failed.append(name)
                traceback.print_exc()
    if failed:
        sys.exit("failed: " + ", ".join(failed))
