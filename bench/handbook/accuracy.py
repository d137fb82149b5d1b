"""Trains a model on exported features and backtests it under the Fraud Detection Handbook's protocol.

A week of training is followed by a week of label delay and a test week. Cards that are known to be
compromised at the start of a test day are excluded. Tollgate's metrics are checked against scikit-learn.
"""

import argparse
import json
import shutil
import subprocess
import tempfile
from datetime import date, timedelta
from pathlib import Path

import xgboost
from sklearn.metrics import average_precision_score, roc_auc_score

import tollgate

HERE = Path(__file__).parent
PARAMETERS = {"n_estimators": 200, "max_depth": 3, "learning_rate": 0.05}

# This feature selects the test set. It is added after training, so it is not a model input.
COMPROMISED = """
compromised = '''customer.payments.within("22d").exists(p, p.scenario > 0
    && p.at >= timestamp("{start}T00:00:00Z") && int(p.at) / 86400 + 7 < int(now) / 86400)'''
"""


def card_precision(test, k=100):
    caught, precisions = set(), []
    for _, day in test.groupby(test["at"].dt.date):
        cards = day[~day.customer_id.isin(caught)].groupby("customer_id")[["fraud", "is_fraud"]].max()
        top = cards.nlargest(k, "fraud")
        caught.update(top.index[top.is_fraud])
        precisions.append(top.is_fraud.mean())
    return sum(precisions) / len(precisions)


def run(arguments, pack):
    def rules(command, week, *options):
        since, until = (f"{arguments.start + timedelta(weeks=n)}T00:00:00Z" for n in (week, week + 1))
        words = [command, pack, "--events", arguments.dataset, "--since", since, "--until", until, *options]
        return json.loads(subprocess.check_output([arguments.binary, "rules", *words, "--json"]))

    def export(week):
        rules("export", week, "--output", pack.parent / "week.parquet")
        return tollgate.read_training_set(pack.parent / "week.parquet")

    shutil.copytree(HERE / arguments.pack, pack)
    shutil.copy(HERE / "baseline/schema.sql", pack)
    training = export(0)
    model = xgboost.XGBClassifier(**PARAMETERS)
    model.fit(training.X, training.y, sample_weight=training.sample_weight)
    tollgate.save_model(model, pack / "fraud.json", training.X)
    policy = pack / "payments.toml"
    text = policy.read_text().replace("[features]", "[features]" + COMPROMISED.format(start=arguments.start))
    policy.write_text(text + '\n[models.fraud]\nfile = "fraud.json"\n')

    html = ["--html", arguments.html] if arguments.html else []
    [score] = rules("backtest", 2, "--exclude", "compromised", *html)["policies"][0]["scores"]
    test = export(2).frame.query("not compromised and sample_weight > 0").astype({"is_fraud": bool})
    error = abs(model.predict_proba(test[training.features].astype(float))[:, 1] - test.fraud).max()
    print(f"{score['events']:,} test events, {score['frauds']} frauds; scores within {error:.1e} of XGBoost")
    for name, reference in [
        ("average_precision", average_precision_score(test.is_fraud, test.fraud)),
        ("roc_auc", roc_auc_score(test.is_fraud, test.fraud)),
        ("entity_precision_at_k", card_precision(test)),
    ]:
        print(f"{name:22} {score[name]:.4f} (computed in Python: {reference:.4f})")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimized build of tollgate")
    parser.add_argument("dataset", help="the payments, as .csv or .csv.gz")
    parser.add_argument("--pack", choices=["baseline", "tuned"], default="tuned")
    parser.add_argument("--start", type=date.fromisoformat, default="2018-07-25", help="first training day")
    parser.add_argument("--html", help="file for the HTML report")
    with tempfile.TemporaryDirectory() as directory:
        run(parser.parse_args(), Path(directory, "handbook"))
