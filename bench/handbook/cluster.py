"""Compares `tollgate.spark.training_set` with Spark SQL's window functions on the Handbook's 15 features.

Both methods run in one session, read the same Parquet files and write Parquet. All values are compared
afterward. The dataset needs the columns payment_id, at, customer_id, terminal_id, cents and scenario.
The CPU time is read from /proc, so the script requires Linux.
"""

import argparse
import os
import statistics
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from pyspark.sql import SparkSession

from tollgate.spark import training_set

WINDOW_DAYS = (1, 7, 30)
DELAY_DAYS = 7
DAY_US = 86_400_000_000


def features():
    """Returns the SQL expression of each feature."""

    def frame(key, days, delay_days):
        start_us = (delay_days + days) * DAY_US - 1
        bounds = f"{start_us} PRECEDING AND {delay_days * DAY_US} PRECEDING"
        return f"OVER (PARTITION BY {key} ORDER BY at_us RANGE BETWEEN {bounds})"

    expressions = {"amount": "cents / 100", "weekend": "dayofweek(at) IN (1, 7)", "night": "hour(at) <= 6"}
    for days in WINDOW_DAYS:
        customer = frame("customer_id", days, 0)
        terminal = frame("terminal_id", days, DELAY_DAYS)
        expressions |= {
            f"customer_count_{days}d": f"count(*) {customer}",
            f"customer_mean_{days}d": f"avg(cents) {customer} / 100",
            f"terminal_count_{days}d": f"count(*) {terminal}",
            f"terminal_risk_{days}d": f"coalesce(avg(int(scenario > 0)) {terminal}, 0)",
        }
    return expressions


def with_sql(payments):
    columns = [f"{expression} AS {name}" for name, expression in features().items()]
    return payments.selectExpr("*", "unix_micros(at) AS at_us").selectExpr("* EXCEPT (at_us)", *columns)


def with_tollgate(payments):
    return training_set(Path(__file__).parent / "baseline", payments)


def repeated(payments, copies):
    """Returns consecutive copies of the history."""
    days, ids = payments.selectExpr("date_diff(max(at), min(at)) + 1", "max(payment_id) + 1").first()

    # A SQL window includes the later payments with the same timestamp, so a microsecond separates them.
    tie = "row_number() OVER (PARTITION BY customer_id, at ORDER BY payment_id) - 1"
    payments = payments.selectExpr("*", f"{tie} AS tie")
    return payments.selectExpr("*", f"explode(sequence(0, {copies - 1})) AS copy").selectExpr(
        f"payment_id + copy * {ids}L AS payment_id",
        f"timestamp_micros(unix_micros(at) + copy * {days * DAY_US} + tie) AS at",
        "* EXCEPT (payment_id, at, tie, copy)",
    )


def update_cpu_times(seconds):
    """Records the CPU time of this process and its descendants, including the children they have reaped."""
    children = {}
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            head, _, tail = path.read_text().rpartition(")")
        except OSError:
            continue

        # The time of a task moves to its parent when it ends, so it must not count before that.
        if not head.endswith("(tollgate"):
            fields = tail.split()
            children.setdefault(int(fields[1]), []).append((int(path.parent.name), fields))

    pending = [process for process in children[os.getppid()] if process[0] == os.getpid()]
    for pid, fields in pending:
        seconds[pid] = sum(map(int, fields[11:15])) / os.sysconf("SC_CLK_TCK")
        pending += children.get(pid, [])


def measure(method, payments, output):
    """Returns the wall and CPU seconds. Nobody reaps Spark's Python workers, so they are polled."""
    seconds = {}
    update_cpu_times(seconds)
    cpu = sum(seconds.values())
    wall = time.perf_counter()

    with ThreadPoolExecutor() as pool:
        job = pool.submit(lambda: method(payments).write.mode("overwrite").parquet(output))
        while wait([job], timeout=1).not_done:
            update_cpu_times(seconds)
        job.result()

    update_cpu_times(seconds)
    return time.perf_counter() - wall, sum(seconds.values()) - cpu


def compare(actual, expected):
    differs = "NOT coalesce(abs(double(a.{0}) - double(e.{0})) < 1e-9, false)"
    joined = actual.alias("a").join(expected.alias("e"), "payment_id", "full")
    differing = joined.where(" OR ".join(map(differs.format, features()))).take(1)
    assert not differing, differing
    assert actual.count() == expected.count()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimized build of tollgate")
    parser.add_argument("dataset", help="the payments, as .csv or .csv.gz")
    parser.add_argument("--runs", type=int, default=3, help="the number of runs; the median is reported")
    parser.add_argument("--partitions", type=int, default=8, help="the number of partitions of each shuffle")
    parser.add_argument("--master", default="local[*]", help="a Spark master with local executors")
    arguments = parser.parse_args()

    os.environ["TOLLGATE"] = os.path.abspath(arguments.binary)
    settings = {
        "spark.driver.memory": "4g",
        "spark.log.level": "ERROR",
        "spark.sql.session.timeZone": "UTC",
        "spark.sql.shuffle.partitions": arguments.partitions,
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
    }
    builder = SparkSession.builder.master(arguments.master).config(map=settings)
    methods = {"tollgate": with_tollgate, "spark-sql": with_sql}

    with tempfile.TemporaryDirectory() as directory, builder.getOrCreate() as spark:
        columns = "payment_id long, at timestamp, customer_id int, terminal_id int, cents int, scenario byte"
        source = spark.read.csv(arguments.dataset, columns, header=True, enforceSchema=False, mode="FAILFAST")
        print(f"Spark {spark.version}, {os.cpu_count()} CPUs")

        for copies in (1, 4):
            repeated(source, copies).write.parquet(f"{directory}/{copies}")
            payments = spark.read.parquet(f"{directory}/{copies}")

            # The first run of each method pays for the JVM's compilation, and is discarded.
            runs = {name: [] for name in methods}
            for _ in range(arguments.runs + (copies == 1)):
                for name, method in methods.items():
                    runs[name].append(measure(method, payments, f"{directory}/{name}"))

            compare(*(spark.read.parquet(f"{directory}/{name}") for name in methods))
            print(f"{payments.count():,} rows, all values agree")
            for name, times in runs.items():
                wall, cpu = map(statistics.median, zip(*times[-arguments.runs :]))
                print(f"  {name:10} wall {wall:7.1f} s  CPU {cpu:7.1f} s", flush=True)


if __name__ == "__main__":
    main()
