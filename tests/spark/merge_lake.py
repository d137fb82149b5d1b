"""Tests `read_lake` and `merge_lake` on the export of a server at $TOLLGATE_URL, and on simulated restores."""

import os
import shutil
import subprocess
import time
import unittest
from datetime import UTC, datetime
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import session
from pyspark.sql import functions as F
from tollgate import Client
from tollgate.spark import merge_lake, read_lake, training_set

spark = session.start(settings=session.DELTA | {"spark.sql.session.timeZone": "UTC"})

ERASED = "erasable-customer"


def run(*words: str) -> None:
    subprocess.run([os.environ["TOLLGATE"], *words], check=True, stdin=subprocess.DEVNULL)


def widen() -> None:
    """Deploys the server's pack with a wider column and a new one."""
    shutil.copytree(Path(__file__).parent / "shop", "shop")
    schema = Path("shop/schema.sql")
    text = schema.read_text().replace("cents INTEGER", "cents BIGINT")
    schema.write_text(text.replace("label VARCHAR(16)", "label VARCHAR(16), shop VARCHAR(9)"))
    run("rules", "deploy", "shop")


def label(policy: str, event: str, value: str, known: str) -> None:
    Path("labels.csv").write_text(f"id,label,known\n{event},{value},{known}\n")
    columns = ["--id-column=id", "--label-column=label", "--label-time=known"]
    run("rules", "label", policy, "labels.csv", *columns)


def decode(file: Path) -> object:
    return pq.ParquetFile(file).read().to_pylist() if file.suffix == ".parquet" else file.read_bytes()


def contents(directory: Path) -> str:
    """Returns the decoded text of all files, including those that no table version refers to."""
    files = (path for path in directory.rglob("*") if path.is_file())
    return str([decode(path) for path in files if ".unfinished" not in path.parts])


def await_export(lake: Path, *texts: str) -> None:
    deadline = time.monotonic() + 120
    while not all(text in contents(lake) for text in texts):
        assert time.monotonic() < deadline, f"the export lacks one of {texts}"
        time.sleep(0.2)


def rows(table: str, *columns: str) -> list[tuple]:
    frame = spark.read.format("delta").load(os.path.abspath(table))
    return sorted(tuple(row) for row in frame.selectExpr(*columns).collect())


def sorted_rows(table: pa.Table) -> list[str]:
    return sorted(str([str(value) for value in row.values()]) for row in table.to_pylist())


class MergeLake(unittest.TestCase):
    def test_training_sets_of_files_and_tables_equal_one_process(self) -> None:
        pack = Path(__file__).parent / "market"
        lake = Path(os.environ["LAKE"]).with_name("market")
        client = Client(os.environ["TOLLGATE_URL"])

        # Events with equal timestamps arrive against the order of their IDs.
        for number in range(60):
            event = {"id": f"sale{99 - number}", "at": f"2025-03-01T10:{number // 6:02}:00Z", "cents": number}
            event["shop"] = "corner"
            event |= {"account": f"buyer{number % 4}", "pan": f"400000000000000{number % 3}"}
            client.decide("/api/v1/sale", event)

        label("market.sale", "sale98", "fraud", "2025-03-01T10:04:30Z")
        run("rules", "erase", "market", "buyer", "buyer3")

        # This seller's key is also that of the buyer whose event has the label.
        run("rules", "erase", "market", "seller", "buyer1")
        run("sql", "UPDATE sales SET label = 'fraud' WHERE id = 'sale99'")
        await_export(lake, "'field': 'shop'", "'edit'")

        # Only a compiled procedure can refuse an event.
        shutil.copytree(lake, "refusals", ignore=shutil.ignore_patterns(".*"))
        for path in Path("refusals/sales").rglob("*.parquet"):
            table = pq.ParquetFile(path).read()
            origins = ["refusal" if cents % 5 == 0 else "live" for cents in table["cents"].to_pylist()]
            column = table.column_names.index("tollgate_origin")
            pq.write_table(table.set_column(column, "tollgate_origin", pa.array(origins)), path)

        options = ["--policy=sale", "--events=refusals", "--output=expected.parquet"]
        run("rules", "export", str(pack), *options)
        expected = sorted_rows(pq.read_table("expected.parquet"))
        self.assertEqual(len(expected), 36)

        with self.assertWarnsRegex(UserWarning, "raw files.*read_lake"):
            raw = spark.read.parquet(os.path.abspath("refusals/sales"))
            training_set(pack, raw, policy="sale")
        with self.assertWarnsRegex(UserWarning, "SQL or `tollgate load` wrote to sales"):
            events = read_lake(spark, "refusals", "sales")
        found = training_set(pack, events, policy="sale", buckets=3)
        self.assertEqual(sorted_rows(found.toArrow()), expected)

        mixed = events.withColumn("tollgate_policy", F.lit("market.refund"))
        with self.assertRaisesRegex(Exception, "events of market.refund.*one process"):
            training_set(pack, mixed, policy="sale")

        merge_lake(spark, "refusals", "warehouse")
        events = spark.read.format("delta").load(os.path.abspath("warehouse/sales"))
        found = training_set(pack, events, policy="sale", buckets=2)
        self.assertEqual(sorted_rows(found.toArrow()), expected)

    def test_labels_erasures_and_widened_columns(self) -> None:
        lake = Path(os.environ["LAKE"])
        client = Client(os.environ["TOLLGATE_URL"])
        pay = lambda **event: client.decide("/api/v1/pay", event)

        pay(id="first", account="ann", cents=1)
        pay(id="second", account=ERASED, cents=2)
        pay(id="third", account="bob", cents=3)
        run("sql", f"INSERT INTO scores VALUES ('{ERASED}', 98765)")
        run("rules", "edit-list", "blocked", ERASED)
        label("shop.pay", "second", "fraud", datetime.now(UTC).isoformat())
        await_export(lake, "first", "second", "third", "98765", "fraud", "blocked")

        merge_lake(spark, str(lake), "tables")
        expected = [("first", None), ("second", "fraud"), ("third", None)]
        self.assertEqual(rows("tables/pays", "id", "tollgate_label"), expected)
        self.assertIn(ERASED, contents(Path("tables/tollgate_changes")))

        is_committed = "tollgate_label_commit_time > tollgate_time"
        expected = [("first", None), ("second", True), ("third", None)]
        self.assertEqual(rows("tables/pays", "id", is_committed), expected)

        # The label of an event that is already in the table arrives together with a new schema.
        widen()
        pay(id="fourth", account="ann", cents=2**40, shop="corner")
        pay(id="fifth", account=ERASED, cents=5)
        known = datetime.now(UTC)
        label("shop.pay", "first", "chargeback", known.isoformat())
        await_export(lake, "fourth", "fifth", "chargeback")
        run("rules", "erase", "shop", "payer", ERASED)
        await_export(lake, "key_hash")

        merge_lake(spark, str(lake), "tables")
        expected = [
            ("first", 1, None, "chargeback", int(known.timestamp())),
            ("fourth", 2**40, "corner", None, None),
            ("third", 3, None, None, None),
        ]
        columns = ["id", "cents", "shop", "tollgate_label", "unix_seconds(tollgate_label_time)"]
        self.assertEqual(rows("tables/pays", *columns), expected)
        self.assertNotIn(ERASED, contents(Path("tables")) + contents(lake))

    def test_repeated_files_restores_and_changed_types(self) -> None:
        def write(path: str, **columns: object) -> None:
            Path("copy", path).parent.mkdir(parents=True, exist_ok=True)
            row = {"tollgate_source": "s", "tollgate_time": datetime.now(UTC)} | columns
            pq.write_table(pa.Table.from_pylist([row]), f"copy/{path}.parquet")

        def batch(number: int, value: object) -> None:
            write(f"log/tollgate_date=2026-03-01/{number}", tollgate_batch=number, value=value)

        def restore(name: str, after: int, before: int) -> None:
            now = datetime.now(UTC)
            write(f"tollgate_restores/{name}", after_batch=after, before_batch=before, restored_at=now)

        batch(1, 1)
        batch(2, 2)
        shutil.copytree("copy", "saved")
        self.assertEqual(merge_lake(spark, "copy", "logs"), {"log": 2})

        # The files reappear, as if the job had failed before it removed them.
        shutil.copytree("saved", "copy", dirs_exist_ok=True)
        restore("first", 1, 3)
        batch(3, 3.5)
        self.assertEqual(sorted(row.value for row in read_lake(spark, "copy", "log").collect()), [1.0, 3.5])
        merge_lake(spark, "copy", "logs")
        self.assertEqual(rows("logs/log", "value"), [(1.0,), (3.5,)])
        self.assertEqual(rows("logs/tollgate_undone/log", "value"), [(2.0,)])

        restore("second", 2, 4)
        self.assertEqual(merge_lake(spark, "copy", "logs"), {})
        self.assertEqual(rows("logs/log", "value"), [(1.0,), (2.0,)])

    def test_wrong_directories_are_rejected(self) -> None:
        self.assertRaisesRegex(ValueError, "does not exist", merge_lake, spark, "missing", "tables")
        self.assertRaisesRegex(ValueError, "inside the lake", merge_lake, spark, ".", "tables")
        self.assertRaisesRegex(ValueError, "no files of log", read_lake, spark, "missing", "log")


try:
    unittest.main()
finally:
    spark.stop()
