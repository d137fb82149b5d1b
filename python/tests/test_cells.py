"""Tests against the two cells in TOLLGATE_TEST_URLS, which run the pack in `shop/`.

Run them with `cargo xtask compat python_package`.
"""

import os
import pickle
import unittest

import pandas

from tollgate import Client, WrongCellError

URLS = os.environ["TOLLGATE_TEST_URLS"].split()


class CellsTest(unittest.TestCase):
    def test_decisions_follow_referrals_to_the_owner(self):
        clients = [Client(url, timeout=30) for url in URLS]
        for earlier, client in enumerate(clients):
            for customer in range(20):
                self.assertEqual(client.decide("/visit", {"customer_id": customer})["earlier"], earlier)

        counts = []
        for name, client in zip("ab", clients):
            with self.assertWarnsRegex(UserWarning, f"covers only cell {name}"):
                counts.append(client.query("SELECT COUNT(*) FROM visits").iat[0, 0])
        self.assertEqual(sum(counts), 40)
        self.assertGreater(min(counts), 0)

    def test_a_batch_with_foreign_keys_names_their_owner(self):
        columns = {"customer_id": range(20), "payment_id": range(20), "at": "2026-03-02T10:00:00Z"}
        events = pandas.DataFrame(columns)
        with self.assertRaises(WrongCellError) as raised:
            Client(URLS[0], timeout=30).import_events("shop.payments", events)
        error = pickle.loads(pickle.dumps(raised.exception))
        self.assertEqual((error.status, error.cell, error.urls), (421, "b", (URLS[1],)))


if __name__ == "__main__":
    unittest.main()
