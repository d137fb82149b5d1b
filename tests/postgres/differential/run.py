"""Runs the same statements on Tollgate and on PostgreSQL, and reports the differences.

    python run.py postgresql://ann@127.0.0.1/tollgate corpus/*.sql --generate 5000 --seed 1

The statements of a corpus file end with a semicolon at the end of a line, and run in one session. Both
servers must return the same result, or errors of the same SQLSTATE class. If the line `-- unsupported`
precedes a statement, Tollgate must reject it.

Tollgate may reject a generated statement, but it must answer most of those that PostgreSQL answers.
"""

import argparse
import collections
import contextlib
import glob
import math
import os
import re
import shutil
import struct
import subprocess
import sys
import tempfile

import psycopg
from psycopg.pq import DiagnosticField, ExecStatus

import generate

ANSWERED_MIN = 0.9
FLOAT8 = 701
# Math libraries and summation orders differ in the last digits.
FLOAT_TOLERANCE = 1e-12

Result = collections.namedtuple("Result", "tag columns rows")
Error = collections.namedtuple("Error", "sqlstate message")


@contextlib.contextmanager
def temporary_postgresql():
    """Starts a server on a Unix socket, and yields its connection string."""
    installed = glob.glob("/usr/lib/postgresql/15/bin") + glob.glob("/usr/lib/postgresql/*/bin")
    pg_ctl = shutil.which("pg_ctl", path=os.pathsep.join([*installed, os.environ["PATH"]]))
    # PostgreSQL refuses to run as root.
    user = "nobody" if os.geteuid() == 0 else None
    with tempfile.TemporaryDirectory(dir="/tmp") as directory:
        if user:
            shutil.chown(directory, user)

        def control(*arguments):
            command = [pg_ctl, "--silent", "-D", "data", *arguments]
            subprocess.run(command, user=user, cwd=directory, check=True)

        control("init", "-o", "-U postgres --auth=trust --locale=C.UTF-8 --no-sync")
        control("start", "-l", "log", "-o", f"-F -h '' -k {directory} -c timezone=UTC -c jit=off")
        try:
            yield f"host={directory} user=postgres"
        finally:
            control("stop", "-m", "immediate")


def execute(connection, sql, binary=False):
    raw = connection.pgconn
    result = raw.exec_params(sql.encode(), [], result_format=1) if binary else raw.exec_(sql.encode())
    if result.status not in (ExecStatus.TUPLES_OK, ExecStatus.COMMAND_OK):
        sqlstate = result.error_field(DiagnosticField.SQLSTATE)
        if sqlstate is None:
            sys.exit(f"the connection failed during {sql}: {result.error_message.decode()}")
        return Error(sqlstate.decode(), result.error_field(DiagnosticField.MESSAGE_PRIMARY).decode())
    columns = [(result.fname(column).decode(), result.ftype(column)) for column in range(result.nfields)]

    def cell(row, column):
        value = result.get_value(row, column)
        if value is not None and binary and columns[column][1] == FLOAT8:
            return repr(struct.unpack(">d", value)[0])
        return None if value is None else value.hex() if binary else value.decode()

    rows = [[cell(row, column) for column in range(len(columns))] for row in range(result.ntuples)]
    return Result(result.command_status.decode(), columns, rows if is_ordered(sql) else sorted(rows, key=str))


def is_ordered(sql):
    """Returns whether the outermost query has an ORDER BY clause."""
    sql, count = re.sub(r"'[^']*'", "", sql), 1
    while count:
        sql, count = re.subn(r"\([^()]*\)", "", sql)
    return "ORDER BY" in sql.upper()


def is_same_value(ours, theirs, oid):
    if ours == theirs or oid != FLOAT8 or None in (ours, theirs):
        return ours == theirs
    # Equal numbers with different text are formatted incorrectly.
    ours, theirs = float(ours), float(theirs)
    return ours != theirs and math.isclose(ours, theirs, rel_tol=FLOAT_TOLERANCE)


def difference(ours, theirs):
    """Returns the first parts of two outcomes that differ, or None."""
    if isinstance(ours, Error) and isinstance(theirs, Error):
        return None if ours.sqlstate[:2] == theirs.sqlstate[:2] else (ours, theirs)
    if type(ours) is not type(theirs) or (ours.tag, len(ours.rows)) != (theirs.tag, len(theirs.rows)):
        return ours, theirs
    if ours.columns != theirs.columns:
        return ours.columns, theirs.columns
    oids = [oid for _, oid in ours.columns]
    return next(
        (rows for rows in zip(ours.rows, theirs.rows) if not all(map(is_same_value, *rows, oids))), None
    )


class Sessions:
    """A session on each server."""

    def __init__(self, *urls):
        self.tollgate, self.postgresql = (psycopg.connect(url, autocommit=True) for url in urls)
        self.failures = 0

    def execute(self, sql, binary=False):
        return execute(self.tollgate, sql, binary), execute(self.postgresql, sql, binary)

    def report(self, sql, ours, theirs):
        self.failures += 1
        print(f"{sql}\n    Tollgate:   {ours!s:.500}\n    PostgreSQL: {theirs!s:.500}")

    def compare(self, sql, ours, theirs):
        found = difference(ours, theirs)
        if not found and isinstance(ours, Result) and ours.tag.startswith("SELECT") and ours.rows:
            found = difference(*self.execute(sql, binary=True))
        if found:
            self.report(sql, *found)

    def accepts(self, sql):
        return all(isinstance(outcome, Result) for outcome in self.execute(sql))


def statements(path):
    """Yields each statement of a corpus file, and whether Tollgate supports it."""
    sql, is_supported = "", True
    with open(path, encoding="utf-8") as lines:
        for line in lines:
            if not sql.strip() and line.startswith("--"):
                is_supported &= not line.startswith("-- unsupported")
                continue
            sql += line
            if line.rstrip().endswith(";") and len(re.findall(r"\$[a-z]*\$", sql)) % 2 == 0:
                yield sql.strip(), is_supported
                sql, is_supported = "", True
    assert not sql.strip(), f"{path} ends with an unterminated statement: {sql:.200}"


def run_corpus(sessions, path):
    count = 0
    for count, (sql, is_supported) in enumerate(statements(path), 1):
        if is_supported:
            sessions.compare(sql, *sessions.execute(sql))
        elif isinstance(ours := execute(sessions.tollgate, sql), Result) or ours.sqlstate == "XX000":
            sessions.report(sql, ours, "(the statement is marked as unsupported)")
    print(f"{os.path.basename(path)}: {count} statements, {sessions.failures} differences")
    return sessions.failures


def run_generated(sessions, options):
    generator = generate.Generator(options.seed, sessions.postgresql, sessions.accepts)
    for sql in generator.setup():
        assert sessions.accepts(sql), sql
    valid, answered = collections.Counter(), collections.Counter()
    for _ in range(options.generate):
        kind, sql = generator.statement()
        ours, theirs = sessions.execute(sql)
        valid[kind] += isinstance(theirs, Result)
        if isinstance(ours, Error):
            if ours.sqlstate == "XX000":
                sessions.report(sql, ours, theirs)
            elif options.show_rejected and isinstance(theirs, Result):
                print(f"rejected: {ours.message}: {sql}")
        # Tollgate's extensions accept some syntax and argument types that PostgreSQL rejects with class 42.
        elif isinstance(theirs, Result) or not theirs.sqlstate.startswith("42"):
            answered[kind] += isinstance(theirs, Result)
            sessions.compare(sql, ours, theirs)
    for kind, count in sorted(valid.items()):
        print(f"{kind}: answered {answered[kind]} of the {count} that PostgreSQL answered")
    print(f"seed {options.seed}: {len(generator.signatures)} signatures, {sessions.failures} differences")
    return sessions.failures + sum(answered[kind] < ANSWERED_MIN * valid[kind] for kind in valid)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("tollgate", help="the URL of a Tollgate server")
    parser.add_argument("corpus", nargs="*", help="files of statements")
    parser.add_argument("--postgresql", help="the URL of an empty database (default: a temporary server)")
    parser.add_argument("--generate", type=int, default=0, help="the number of statements to generate")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--show-rejected", action="store_true", help="list what only PostgreSQL answers")
    options = parser.parse_intermixed_args()
    with contextlib.nullcontext(options.postgresql) if options.postgresql else temporary_postgresql() as url:
        failures = sum(run_corpus(Sessions(options.tollgate, url), path) for path in options.corpus)
        if options.generate:
            failures += run_generated(Sessions(options.tollgate, url), options)
    sys.exit(failures > 0)


if __name__ == "__main__":
    main()
