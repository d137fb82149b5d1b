"""Writes scores with the default settings of Spark's JDBC writer. Arguments: the PostgreSQL and HTTP addresses."""

import json
import sys
import urllib.request

import session
from pyspark.sql import functions as F

URL = f"jdbc:postgresql://{sys.argv[1]}/tollgate?user=ann"
OPTIONS = {"driver": "org.postgresql.Driver"}
REPLACE = "TRUNCATE scores; INSERT INTO scores SELECT account, risk, tier FROM scores_new"


def post(path, body):
    headers = {"Content-Type": "application/json"}
    request = urllib.request.Request(f"http://{sys.argv[2]}{path}", json.dumps(body).encode(), headers)
    return json.load(urllib.request.urlopen(request))


def count(table):
    return post("/api/v1/sql", {"sql": f"SELECT COUNT(*) FROM {table}"})["results"][0]["rows"][0][0]


def is_blocked(account):
    return post("/pay", {"account": account})["action"] == "BLOCK"


def write(frame, table, mode, **options):
    """Returns the error of the job, or an empty string."""
    try:
        frame.write.options(**options).jdbc(URL, table, mode, OPTIONS)
        return ""
    except Exception as error:
        return str(error)


def scores(start, end, failing_id=-1):
    risk = F.when(F.col("id") == failing_id, F.raise_error(F.lit("lost task"))).otherwise(F.col("id") % 100)
    rows = spark.range(start, end, numPartitions=3)
    return rows.select(risk.alias("risk"), F.concat(F.lit("a"), "id").alias("account"), F.lit(1).alias("tier"))


spark = session.start()

for options in [{}, {"truncate": True}]:
    assert "policy shop.pay reads it" in write(scores(0, 10), "scores", "overwrite", **options)
    assert is_blocked("mallory") and count("scores") == 1

    for rows in [6000, 30]:
        assert write(scores(0, rows), "scores_new", "overwrite", **options) == ""
        assert count("scores_new") == rows

# The last task fails after it has sent a batch of 1,000 rows, none of which may remain.
assert "lost task" in write(scores(0, 6000, failing_id=5500), "scores_new", "overwrite")
assert count("scores_new WHERE substring(account, 2)::int >= 4000") == 0
assert is_blocked("mallory") and count("scores") == 1

assert write(scores(0, 6000), "scores_new", "overwrite") == ""
post("/api/v1/sql", {"sql": REPLACE})
assert is_blocked("a5999") and not is_blocked("mallory") and count("scores") == 6000

assert write(scores(6000, 6100), "scores", "append") == ""
assert "duplicate key" in write(scores(0, 3), "scores", "append")
assert is_blocked("a6099") and count("scores") == 6100

# One task exceeds the row limit of other transactions. The driver declares the types of NULLs differently.
values = {
    "flag": "id % 2 = 0",
    "small": "smallint(id % 100)",
    "single": "float(id / 4)",
    "twice": "id / 8",
    "amount": "cast(id / 100 as decimal(10, 2))",
    "day": "date_add(date'2025-03-01', int(id % 1000))",
    "moment": "timestamp_seconds(id)",
    "words": "string(id)",
}
columns = [f"if(id % 5000 = 7, null, {value}) as {name}" for name, value in values.items()]
wide = spark.range(0, 101_000, numPartitions=1).selectExpr("id", *columns)
error = write(wide, "wide", "overwrite")
assert error == "", error
assert count("wide") == 101_000
assert spark.read.jdbc(URL, "wide", properties=OPTIONS).where("id < 50").sort("id").collect() == wide.take(50)

spark.stop()
print("done")
