"""Runs SQLite over a pipe. Each input line is a statement as a JSON string, and each output line is JSON.

An empty statement resets the database. Writes go to the attached database `next`, a copy of `main`.
"""

import json
import sqlite3
import sys

if sqlite3.sqlite_version_info < (3, 39):
    sys.exit(f"SQLite {sqlite3.sqlite_version} has no FULL JOIN; 3.39 or later is needed")

for line in sys.stdin:
    statement = json.loads(line)
    if not statement:
        database = sqlite3.connect(":memory:", isolation_level=None, cached_statements=0)
        # Disable automatic indexes so that SQLite uses the simplest plan.
        database.executescript(
            "ATTACH ':memory:' AS next; PRAGMA case_sensitive_like = ON; PRAGMA automatic_index = OFF"
        )
    try:
        cursor = database.execute(statement)
        response = {"rows": cursor.fetchall() if cursor.description else [[cursor.rowcount]]}
    except sqlite3.Error as error:
        response = {"error": str(error), "is_constraint": isinstance(error, sqlite3.IntegrityError)}
    print(json.dumps(response), flush=True)
