"""SQLite behind a pipe. Each line that comes is a statement as a JSON string; each answer is a line of JSON.

An empty statement begins a new database. Beside `main` there is `next`, in which rows are changed.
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
        # Without indexes of its own making, SQLite takes the plainest way to each answer.
        database.executescript(
            "ATTACH ':memory:' AS next; PRAGMA case_sensitive_like = ON; PRAGMA automatic_index = OFF"
        )
    try:
        cursor = database.execute(statement)
        answer = {"rows": cursor.fetchall() if cursor.description else [[cursor.rowcount]]}
    except sqlite3.Error as error:
        answer = {"error": str(error), "is_constraint": isinstance(error, sqlite3.IntegrityError)}
    print(json.dumps(answer), flush=True)
