"""Tests against the cluster in TOLLGATE_TEST_URLS, which runs the pack in `shop/`.

Run them with `cargo xtask compat python_package`.
"""

import importlib.util
import os
import pickle
import signal
import socket
import tempfile
import threading
import unittest
from datetime import UTC, datetime
from decimal import Decimal
from pathlib import Path

import numpy
import pandas
import urllib3

from tollgate import Client, Label, RequestError, UnavailableError, save_model

URLS = os.environ["TOLLGATE_TEST_URLS"].split()
"""The nodes, starting with the leader."""


def lose_one_response(listener: socket.socket, url: str) -> None:
    """Forwards a request, and closes the connection when the response arrives."""
    address = urllib3.util.parse_url(url)
    with (
        listener,
        listener.accept()[0] as client,
        socket.create_connection((address.host, address.port)) as node,
    ):
        request = b""
        while not request.endswith(b"}"):
            request += client.recv(65536)
        node.sendall(request)
        node.recv(1)


class ClientTest(unittest.TestCase):
    def setUp(self):
        self.client = Client(URLS[1:], timeout=30, retry_for=120)
        self.addCleanup(self.client.close)

    def visits(self, customer):
        return self.client.query("SELECT COUNT(*) FROM visits WHERE customer_id = ?", [customer]).iat[0, 0]

    def test_a_lost_response_is_retried_without_a_second_decision(self):
        listener = socket.create_server(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{listener.getsockname()[1]}"
        threading.Thread(target=lose_one_response, args=(listener, URLS[1])).start()
        with self.assertRaises(UnavailableError) as raised:
            Client(proxy, timeout=30, retry_for=0).decide("/visit", {"customer_id": 1})
        self.assertEqual(self.visits(1), 1)
        key = pickle.loads(pickle.dumps(raised.exception)).idempotency_key
        self.assertEqual(self.client.decide("/visit", {"customer_id": 1}, idempotency_key=key).action, "PASS")
        self.assertEqual(self.visits(1), 1)

    def test_retries_reuse_the_generated_key(self):
        listener = socket.create_server(("127.0.0.1", 0))
        proxy = f"http://127.0.0.1:{listener.getsockname()[1]}"
        threading.Thread(target=lose_one_response, args=(listener, URLS[1])).start()
        self.assertEqual(
            Client([proxy, URLS[1]], timeout=30).decide("/visit", {"customer_id": 6})["earlier"], 0
        )
        self.assertEqual(self.visits(6), 1)

    def test_the_leader_dies_and_every_event_counts_once(self):
        client = Client(URLS, timeout=30, retry_for=120)
        kill = threading.Thread(
            target=os.kill, args=(int(os.environ["TOLLGATE_TEST_LEADER"]), signal.SIGKILL)
        )
        for number in range(40):
            if number == 10:
                kill.start()
            self.assertEqual(client.decide("/visit", {"customer_id": 2})["earlier"], number)
        self.assertEqual(self.visits(2), 40)

    def test_errors_name_the_field_and_row(self):
        events = pandas.DataFrame({"customer_id": [3, "three"]}, index=["a", "b"])
        with self.assertRaisesRegex(RequestError, "customer_id.* in row 'b'"):
            self.client.decide_frame("/visit", events)
        with self.assertRaises(RequestError):
            self.client.query("DELETE FROM visits")

    def test_misspelled_fields_cause_a_warning(self):
        with self.assertWarnsRegex(UserWarning, "deviceId"):
            self.client.decide("/visit", {"customer_id": 4, "deviceId": "d"})

    def test_frames_round_trip(self):
        events = pandas.DataFrame(
            {
                "payment_id": [3, 1, 2, 4],
                "customer_id": [5, 5, 5, numpy.nan],
                "at": pandas.to_datetime(["2026-01-09", "2026-01-01", "2026-01-02", "2026-01-03"], utc=True),
                "amount": [Decimal("0.1"), Decimal("2E+1"), None, None],
                "is_online": pandas.array([True, None, False, True]),
            }
        )
        for expected in [(3, 0), (0, 3)]:
            with self.assertWarnsRegex(UserWarning, "customer_id"):
                result = self.client.import_events("shop.payments", events)
            self.assertEqual((result.imported, result.duplicates), expected)
            self.assertEqual(list(result.rejected.payment_id), [4])
        labels = [Label(1, "fraud", datetime(2026, 1, 5, tzinfo=UTC)), Label(99, "fraud")]
        with self.assertWarnsRegex(UserWarning, "99"):
            self.assertEqual(self.client.label("shop.payments", labels).unknown, ["99"])
        labels = pandas.DataFrame({"id": [2], "label": ["fraud"]})
        self.assertEqual(self.client.label("shop.payments", labels, delay="30d").labeled, 1)

        training = self.client.training_set("shop.payments")
        expected = [[0, 0, numpy.nan], [20, 0, 0], [20, 1, 1]]
        numpy.testing.assert_array_equal(training.X, expected)
        self.assertEqual(list(training.y), [1, 1, 0])

        later = events[:1].assign(payment_id=5, at=numpy.datetime64("2026-03-01"))
        decisions = self.client.decide_frame("/pay", later, dry_run=True)
        self.assertEqual(list(decisions.loc[0, ["action", "features.frauds"]]), ["BLOCK", 2])
        self.assertEqual(len(self.client.query("SELECT * FROM payments")), 3)
        self.assertEqual(self.client.query("SELECT CAST(? AS bytea)", [b"\xff"]).iat[0, 0], b"\xff")
        self.client.decide("/pay", later.iloc[0])
        self.assertEqual(self.client.explain(5)["action"], "BLOCK")

    def test_import_options_and_unknown_outcomes(self):
        events = pandas.DataFrame(
            {
                "refund_id": [1, 2, 3, 4],
                "customer_id": 7,
                "Date": ["01/02/2026", "01/03/2026", "01/04/2026", "01/05/2026"],
                "Time": "10:30",
                "amount": ["1.234,50", "2,00", "3,00", "4,00"],
                "action": ["PASS", "PASS", "BLOCK", "BLOCK"],
                "label": ["fraud", "?", "?", "genuine"],
            }
        )
        options = {"time_format": "%m/%d/%Y", "number_format": "1.234,5", "nulls": ["?"]}
        self.client.import_events(
            "shop.refunds", events, label_delay="1d", columns={"at": "Date + Time"}, **options
        )

        training = self.client.training_set("shop.refunds")
        self.assertEqual(training.frame["at"][0], datetime(2026, 1, 2, 10, 30, tzinfo=UTC))
        self.assertEqual(list(training.frame["is_fraud"].isna()), [False, False, True, False])
        self.assertEqual(list(training.X["refunded"]), [1234.5, 2, 4])
        self.assertEqual(list(training.y), [1, 0, 0])
        self.assertEqual(list(training.sample_weight), [1, 1, 1])


class SaveModelTest(unittest.TestCase):
    @unittest.skipUnless(importlib.util.find_spec("lightgbm"), "LightGBM is not installed")
    def test_a_lightgbm_booster_is_saved_with_its_scores(self):
        import lightgbm

        X = pandas.DataFrame({"amount": numpy.arange(100.0)})
        booster = lightgbm.train({"objective": "binary", "verbose": -1}, lightgbm.Dataset(X, X.amount > 70))
        with tempfile.TemporaryDirectory() as directory:
            save_model(booster, Path(directory, "fraud.txt"), X)
            saved = lightgbm.Booster(model_file=Path(directory, "fraud.txt"))
            samples = pandas.read_csv(Path(directory, "fraud.samples.csv"))

        numpy.testing.assert_allclose(samples["score"], saved.predict(samples[["amount"]]))


if __name__ == "__main__":
    unittest.main()
