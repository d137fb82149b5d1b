"""Compares `tollgate rules export` with pandas on the 15 features of the Fraud Detection Handbook.

Every method reads the same CSV file and writes a Parquet file. All values are compared afterward.
The dataset needs the columns payment_id, at, customer_id, terminal_id, cents and scenario.
"""

import argparse
import os
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

import numpy as np
import pandas as pd

WINDOW_DAYS = (1, 7, 30)
DELAY_DAYS = 7


def customer_features(rolling):
    for days in WINDOW_DAYS:
        total, count = rolling(days)
        yield f"customer_count_{days}d", count
        yield f"customer_mean_{days}d", total / count


def terminal_features(rolling):
    recent_frauds, recent_count = rolling(DELAY_DAYS)
    for days in WINDOW_DAYS:
        frauds, count = rolling(DELAY_DAYS + days)
        yield f"terminal_count_{days}d", count - recent_count
        yield f"terminal_risk_{days}d", (frauds - recent_frauds) / np.maximum(count - recent_count, 1)


def sums_and_counts(values):
    def rolling(days):
        window = values.rolling(f"{days}D")
        return window.sum().to_numpy(), window.count().to_numpy()

    return rolling


def groupby_apply(payments, key, column, features):
    """Calls a function for each customer or terminal, as the Handbook does."""

    def one(group):
        return group.assign(**dict(features(sums_and_counts(group.set_index("at")[column]))))

    return payments.groupby(key, group_keys=False)[payments.columns].apply(one).sort_index()


def groupby_rolling(payments, key, column, features):
    """Computes each window for all customers or terminals at once."""
    payments = payments.sort_values(key, kind="stable")
    values = payments.set_index("at").groupby(key)[column]
    return payments.assign(**dict(features(sums_and_counts(values)))).sort_index()


def with_pandas(method, dataset, output):
    payments = pd.read_csv(dataset, parse_dates=["at"]).sort_values("at", kind="stable", ignore_index=True)
    payments["amount"] = payments["cents"] / 100
    payments["weekend"] = payments["at"].dt.day_of_week >= 5
    payments["night"] = payments["at"].dt.hour <= 6
    payments["is_fraud"] = payments.pop("scenario") > 0
    payments = method(payments, "customer_id", "amount", customer_features)
    method(payments, "terminal_id", "is_fraud", terminal_features).to_parquet(output, index=False)


def with_tollgate(binary, dataset, output):
    pack = Path(__file__).parent / "baseline"
    command = [binary, "rules", "export", pack, "--events", dataset, "--output", output]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def measure(work, *arguments):
    """Returns the wall and CPU seconds, including those of child processes."""
    wall, cpu = time.perf_counter(), sum(os.times()[:4])
    work(*arguments)
    return time.perf_counter() - wall, sum(os.times()[:4]) - cpu


def compare(actual, expected):
    assert (actual["at"].dt.tz_localize(None) == expected.pop("at")).all()
    for name in expected:
        # pandas accumulates rounding errors in rolling sums of floats.
        tolerance = 1e-9 if "_mean_" in name else 0
        values = actual[name].to_numpy(float), expected[name].to_numpy(float)
        np.testing.assert_allclose(*values, rtol=0, atol=tolerance, equal_nan=False, err_msg=name)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimized build of tollgate")
    parser.add_argument("dataset", help="the payments, as .csv or .csv.gz")
    parser.add_argument("--runs", type=int, default=3, help="the number of runs; the median is reported")
    arguments = parser.parse_args()
    methods = {
        "tollgate": (with_tollgate, arguments.binary),
        "groupby-rolling": (with_pandas, groupby_rolling),
        "groupby-apply": (with_pandas, groupby_apply),
    }
    runs = {name: [] for name in methods}
    with tempfile.TemporaryDirectory() as directory:
        for _ in range(arguments.runs):
            for name, method in methods.items():
                runs[name].append(measure(*method, arguments.dataset, Path(directory, name)))
        actual = pd.read_parquet(Path(directory, "tollgate"))
        for name in list(methods)[1:]:
            compare(actual, pd.read_parquet(Path(directory, name)))
    print(f"{len(actual):,} rows, all values agree; pandas {pd.__version__}, {os.cpu_count()} CPUs")
    medians = {name: [statistics.median(times) for times in zip(*runs[name])] for name in methods}
    own_wall, own_cpu = medians["tollgate"]
    for name, (wall, cpu) in medians.items():
        print(f"{name:16} wall {wall:6.2f} s {wall / own_wall:5.1f}x  CPU {cpu:6.2f} s {cpu / own_cpu:5.1f}x")


if __name__ == "__main__":
    main()
