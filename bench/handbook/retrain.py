"""Measures a model that is retrained after go-live, when declined payments get no chargeback.

A first model learns from one week, and two weeks later it declines payments for a week. A server draws the
control group from those declines, and exports their outcomes and weights. New models learn from that week,
and are tested another two weeks later.
"""

import argparse
import contextlib
import os
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path

import pandas
import urllib3
import xgboost
from sklearn.metrics import average_precision_score

import tollgate

HERE = Path(__file__).parent
PARAMETERS = {"n_estimators": 100, "max_depth": 3, "learning_rate": 0.1, "n_jobs": 1}
FIRST, LIVE, TEST = (pandas.Timestamp(day, tz="UTC") for day in ("2018-07-25", "2018-08-08", "2018-08-22"))
DAY, WEEK, LONGEST_WINDOW = (pandas.Timedelta(days=days) for days in (1, 7, 60))
THRESHOLD = 0.8
POLICY = "handbook.tuned"

# The server receives only the payments that the model declines, because no others take part in the draw.
# The control group is the one in docs/guides/control-group.md, with the amount in cents.
GO_LIVE = """
[[rule]]
name = "flagged"
when = "cents >= 0"
action = "DECLINE"

[http]
path = "/api/v1/payments"

[control]
percent = 5
max_amount = 20000
a_day = 20
"""


class Server:
    """A server whose clock can skip days, because a customer gets one draw per day of that clock."""

    def __init__(self, url, clock):
        self.url = url
        self.clock = clock
        self.days = 0
        self.client = tollgate.Client(url, timeout=60)

    def wait_for(self, condition):
        for _ in range(3000):
            with contextlib.suppress(urllib3.exceptions.HTTPError):
                if condition(urllib3.request("GET", f"{self.url}/api/v1/health", retries=False)):
                    return
            time.sleep(0.2)
        raise TimeoutError("the server did not reach the expected state")

    def skip_day(self):
        self.days += 1
        self.clock.with_suffix(".new").write_text(f"+{self.days}d")
        self.clock.with_suffix(".new").replace(self.clock)
        self.wait_for(lambda health: health.json().get("clock_warning"))
        assert urllib3.request("POST", f"{self.url}/api/v1/admin/accept-clock").status == 200
        self.wait_for(lambda health: not health.json().get("clock_warning"))


@contextlib.contextmanager
def serve(binary, directory):
    directory.mkdir()
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    others = "".join(f'{port} = "127.0.0.1:0"\n' for port in ("volt", "kafka", "postgres"))
    (directory / "tollgate.toml").write_text(f'partitions = 2\n[listen]\nhttp = "{address}"\n{others}')

    clock = directory / "clock"
    clock.write_text("+0d")
    environment = os.environ | {
        "LD_PRELOAD": str(next(Path("/usr/lib").glob("*/faketime/libfaketimeMT.so.1"))),
        "FAKETIME_TIMESTAMP_FILE": str(clock),
        "FAKETIME_CACHE_DURATION": "1",
        "FAKETIME_DONT_FAKE_MONOTONIC": "1",
    }

    command = [binary, "serve", "--config", "tollgate.toml"]
    with open(directory / "log", "w") as log:
        with subprocess.Popen(command, cwd=directory, env=environment, stderr=log) as process:
            try:
                server = Server(f"http://{address}", clock)
                server.wait_for(lambda health: health.status == 200)
                yield server
            finally:
                process.terminate()


def between(frame, start, end):
    return frame[frame["at"].between(start, end, inclusive="left")]


def fit(*training_sets):
    X, y, weight = (
        pandas.concat([getattr(training, name) for training in training_sets])
        for name in ("X", "y", "sample_weight")
    )
    return xgboost.XGBClassifier(**PARAMETERS).fit(X, y, sample_weight=weight)


def test_week(frame):
    """Returns the test week, without the cards that are known to be compromised at the start of each day."""
    days = []
    for day in pandas.date_range(TEST, periods=7):
        known = between(frame, LIVE, day - WEEK).query("is_fraud").customer_id
        days.append(between(frame, day, day + DAY).loc[lambda rows: ~rows.customer_id.isin(known)])
    return pandas.concat(days)


def live_week(server, flagged):
    """Submits the flagged payments, labels only those that are accepted, and exports the week."""
    accepted = []
    for _, day in flagged.groupby(flagged["at"].dt.date):
        server.skip_day()
        actions = server.client.decide_frame("/api/v1/payments", day.drop(columns="scenario")).action
        accepted.append(day[actions == "PASS"])

    server.client.label(POLICY, pandas.concat(accepted)[["payment_id", "scenario"]], delay="7d")
    return server.client.training_set(POLICY, since=LIVE, until=LIVE + WEEK)


def run(arguments, directory):
    binary = Path(arguments.binary).resolve()

    def rules(*words):
        subprocess.run([binary, "rules", *words], cwd=directory, check=True, stdout=subprocess.DEVNULL)

    payments = pandas.read_csv(arguments.dataset)
    payments["at"] = pandas.to_datetime(payments["at"], utc=True)
    between(payments, FIRST - LONGEST_WINDOW, TEST + WEEK).to_parquet(directory / "all.parquet", index=False)

    pack = shutil.copytree(HERE / "tuned", directory / "handbook")
    shutil.copy(HERE / "baseline/schema.sql", pack)
    rules(
        "export", pack, "--events", "all.parquet", "--since", FIRST.isoformat(), "--output", "truth.parquet"
    )
    truth = tollgate.read_training_set(directory / "truth.parquet")
    first, live = (
        tollgate.TrainingSet(between(truth.frame, start, start + WEEK), truth.features)
        for start in (FIRST, LIVE)
    )
    test = tollgate.TrainingSet(test_week(truth.frame), truth.features)

    def measure(name, model):
        scores = model.predict_proba(test.X)[:, 1]
        return name, average_precision_score(test.y, scores), test.y[scores >= THRESHOLD].sum()

    model = fit(first)
    results = [measure("all labels", fit(live)), measure("not retrained", model)]
    rows = live.frame.set_index("payment_id")
    is_declined = model.predict_proba(live.X)[:, 1] >= THRESHOLD
    flagged = payments[payments.payment_id.isin(rows.index[is_declined])]

    mislabeled = rows.assign(is_fraud=rows.is_fraud.mask(is_declined, False))
    results.append(measure("declines as genuine", fit(tollgate.TrainingSet(mislabeled, truth.features))))
    accepted = tollgate.TrainingSet(rows[~is_declined], truth.features)
    results.append(measure("declines left out", fit(accepted)))
    results.append(measure("declines left out, with first week", fit(first, accepted)))

    with open(pack / "payments.toml", "a") as policy:
        policy.write(GO_LIVE)
    for draw in range(arguments.draws):
        with serve(binary, directory / f"server-{draw}") as server:
            rules("deploy", pack, "--url", server.url)
            exported = live_week(server, flagged).frame.set_index("payment_id")

        # No label of the live week is known before its end, so its features do not depend on the draw.
        assert len(exported) == len(flagged)
        outcomes = exported[["is_fraud", "sample_weight"]]
        declines = tollgate.TrainingSet(
            rows.loc[outcomes.index, truth.features].join(outcomes), truth.features
        )
        results.append(measure("control group", fit(accepted, declines)))
        results.append(measure("control group, with first week", fit(first, accepted, declines)))

        weights = declines.sample_weight
        scores = f"{results[-2][1]:.3f}, with first week {results[-1][1]:.3f}"
        print(f"{len(weights)} of {len(flagged)} let through, representing {weights.sum():.0f}: {scores}")

    table = pandas.DataFrame(results, columns=["training", "average precision", "frauds declined"])
    table["ratio"] = table["average precision"] / table["average precision"][0]
    print(f"{len(test.y):,} test payments, {test.y.sum()} frauds")
    print(table.groupby("training", sort=False).agg(["mean", "min", "max"]).round(3).to_string())


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="a build of tollgate")
    parser.add_argument("dataset", help="the payments, as .csv or .csv.gz")
    parser.add_argument("--draws", type=int, default=20, help="number of control groups to draw")
    with tempfile.TemporaryDirectory() as directory:
        run(parser.parse_args(), Path(directory))
