"""Compares `tollgate.spark` with one process. The argument is `short` or `acceptance`."""

import json
import os
import random
import re
import subprocess
import sys
import warnings
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow
import pyarrow.parquet
import session

from tollgate.spark import RejectedRowsError, SequentialPolicyError, TaskError, backtest, training_set

TOLLGATE = os.environ["TOLLGATE"]
PACKS = Path(__file__).parents[2] / "procedures" / "packs"
START = datetime(2026, 1, 1, tzinfo=UTC)

SCHEMA = """
CREATE TABLE payments (customer_id INTEGER NOT NULL, at TIMESTAMP NOT NULL, id VARCHAR(20) NOT NULL,
  merchant_id VARCHAR(8), pan VARCHAR(36 BYTES), cents INTEGER NOT NULL,
  action VARCHAR(8), label VARCHAR(16));
PARTITION TABLE payments ON COLUMN customer_id;
CREATE INDEX by_customer ON payments (customer_id, at);
CREATE INDEX by_merchant ON payments (merchant_id, at);
CREATE INDEX by_card ON payments (pan, at);
"""

POLICY = """
policy = "pay"
entities = { customer = "customer_id", merchant = "merchant_id", card = "pan" }
otherwise = { action = "PASS" }
penalties = { heat = { of = "customer", lasts = "9d" } }

[event]
table = "payments"
time = "at"
time_mode = "replay"
id = "id"
label = "label"
tokens = ["pan"]

[[rule]]
name = "limit"
when = 'spent + cents > 1500 || frauds > 2 || customer.heat > 5'
action = "DECLINE"
give = { heat = 1 }

[features]
spent = 'customer.payments.within("3d").filter(p, p.action == "PASS").sum(p, p.cents)'
frauds = 'merchant.payments.within("2d").filter(p, p.label == "fraud").size()'
mean = 'merchant.payments.within("2d").avg(p, p.cents)'
above_mean = 'merchant.payments.within("1d").filter(p, p.cents > mean).size()'
latest = 'card.payments.within("2d").recent(2).sum(p, p.cents)'
"""

DECLINES = """declines = 'merchant.payments.within("1d").filter(p, p.action == "DECLINE").size()'\n"""

# Runs on the executors in place of the executable. Files in the test's directory make it record the size of
# its input, or kill its executor once.
WRAPPER = """#!/bin/sh
IFS= read -r request
step=$(printf %s "$request" | sed -E 's/.*"step": [{{]?"([a-z]+)".*/\\1/')
if rm "{directory}/kill-$step" 2>/dev/null; then
    daemon=$(ps -o ppid= -p $PPID)
    kill -9 $(ps -o ppid= -p $daemon)
    exit 1
fi
copy=/dev/null
[ -d "{directory}/inputs" ] && copy="{directory}/inputs/$step.$$"
{{ printf '%s\\n' "$request"; tee "$copy"; }} | "{executable}" "$@"
"""


def write_pack(name: str, policy: str) -> Path:
    pack = Path(name)
    pack.mkdir()
    (pack / "schema.sql").write_text(SCHEMA)
    (pack / "pay.toml").write_text(policy)
    return pack


def write_events(count: int, days: int, row: Callable[[random.Random, int], dict[str, Any]]) -> Any:
    """Writes unsorted events with tied timestamps and retries, and returns them as a DataFrame."""
    generator = random.Random(1)
    times = [START + timedelta(minutes=generator.randrange(days * 1440)) for _ in range(count // 8)]
    rows = []
    for number in range(count):
        at = generator.choice(times) + timedelta(seconds=generator.choice([0, 0, 0, 20, 900]))
        known = at + timedelta(hours=generator.randrange(30))
        arrived = at + timedelta(minutes=generator.choice([-4, 0, 0, 1, 90, 1200]))
        rows.append({"at": at, "known": known, "arrived": arrived} | row(generator, number))

    rows += generator.sample(rows, count // 20)
    generator.shuffle(rows)
    table = pyarrow.Table.from_pylist([row | {"line": line} for line, row in enumerate(rows)])
    pyarrow.parquet.write_table(table, "events.parquet")
    return spark.read.parquet(os.path.abspath("events.parquet")).repartition(2)


def payment(generator: random.Random, number: int) -> dict[str, Any]:
    """Returns a payment. Half of them are at one merchant."""
    return {
        "id": f"p{number}",
        "customer_id": generator.randrange(200),
        "merchant_id": generator.choice(["huge"] * 10 + [None] + [f"m{generator.randrange(300)}"] * 9),
        "pan": str(4_000_000_000_000_000 + generator.randrange(200)),
        "cents": generator.randrange(1000),
        "action": generator.choice(["PASS", "PASS", "DECLINE"]),
        "label": generator.choice([None, None, "genuine", "fraud"]),
    }


def one_process(command: str, pack: Path, *options: str) -> Any:
    arguments = [TOLLGATE, "rules", command, str(pack), "--events", "events.parquet", "--json", *options]
    process = subprocess.run(arguments, capture_output=True, check=False, text=True)
    assert process.returncode == 0, process.stderr
    return json.loads(process.stdout)


def without(value: Any, keys: set[str]) -> Any:
    if isinstance(value, dict):
        return {key: without(item, keys) for key, item in value.items() if key not in keys}
    return [without(item, keys) for item in value] if isinstance(value, list) else value


def rows_of(table: Any) -> list[str]:
    """Returns the rows in a canonical order. Tokens differ in every run, so they are left out."""
    rows = table.cast(pyarrow.schema([column.with_nullable(True) for column in table.schema])).to_pylist()
    texts = (str([(name, str(value)) for name, value in row.items()]) for row in rows)
    return sorted(re.sub(r"tok_\w+", "token", text) for text in texts)


def flags(options: dict[str, Any]) -> list[str]:
    return [text for name, value in options.items() for text in (f"--{name.replace('_', '-')}", str(value))]


def check_training_set(pack: Path, events: Any, buckets: int, **options: Any) -> None:
    one_process("export", pack, "--output", "expected.parquet", *flags(options))
    expected = rows_of(pyarrow.parquet.read_table("expected.parquet"))
    found = rows_of(training_set(pack, events, buckets=buckets, order_by="line", **options).toArrow())
    assert found == expected, next(pair for pair in zip(found + [""], expected + [""]) if pair[0] != pair[1])


def check_backtest(pack: Path, events: Any, buckets: int, ignored: set[str], **options: Any) -> None:
    expected = one_process("backtest", pack, *flags(options))
    expected["warnings"] = [text for text in expected["warnings"] if "equal timestamps" not in text]
    found = backtest(pack, events, buckets=buckets, order_by="line", **options)
    assert without(found, ignored) == without(expected, ignored), f"{pack}, {buckets}:\n{found}\n{expected}"


@contextmanager
def raises(error_type: type[Exception], pattern: str) -> Iterator[None]:
    try:
        yield
    except error_type as error:
        assert re.search(pattern, str(error), re.DOTALL), error
    else:
        raise AssertionError(f"expected {error_type.__name__}: {pattern}")


def check_backlog() -> None:
    """Checks an export of a backlog whose records were out of order, and older than a rule's delay."""
    write_events(1500, 30, payment)
    table = pyarrow.parquet.read_table("events.parquet")
    rows = sorted({row["id"]: row for row in table.to_pylist()}.values(), key=lambda row: row["arrived"])
    for number, row in enumerate(rows):
        row["tollgate_event"] = "e"
        row["tollgate_backlog_time"] = row["at"]
        row["tollgate_time"] = START + timedelta(days=40, milliseconds=number)
    pyarrow.parquet.write_table(pyarrow.Table.from_pylist(rows), "events.parquet")

    delayed = "[[rule]]\nname = 'later'\nafter = '2h'\nwhen = 'cents > 100'\ngive = { heat = 1 }\n"
    policy = re.sub(r"(time_mode|tokens) = .*\n", "", POLICY) + "heat_seen = 'customer.heat'\n" + delayed
    events = spark.read.parquet(os.path.abspath("events.parquet"))
    check_training_set(write_pack("backlog", policy), events, 7)


def short() -> None:
    check_backlog()

    pack = write_pack("shop", POLICY)
    events = write_events(1500, 30, payment)
    check_training_set(pack, events, 3, label_time="known", since=START + timedelta(days=5))
    check_backtest(pack, events, 2, set(), label_time="known", until=START + timedelta(days=25))

    # Late events cross the slices of the hot merchant. Only the first pack needs a store.
    late = POLICY.replace('time_mode = "replay"\n', "")
    stateless = late.replace(" || customer.heat > 5", "").replace('.filter(p, p.action == "PASS")', "")
    arrivals: dict[str, Any] = {"label_time": "known", "arrival_time": "arrived"}
    check_training_set(write_pack("late", late), events, 3, until=START + timedelta(days=25), **arrivals)
    check_backtest(write_pack("stateless", stateless), events, 3, set(), **arrivals)

    options: dict[str, Any] = {"buckets": 1, "label_time": "known"}
    broken = events.where("line = 0").selectExpr("* EXCEPT (cents)", "explode(array(-1, NULL)) AS cents")
    with raises(RejectedRowsError, "rejected rows: 2.*same ID and a different cents.*must not be NULL"):
        training_set(pack, events.unionByName(broken), order_by="known", **options | {"buckets": 2})

    with raises(SequentialPolicyError, "declines reads action.*one process.*recorded_actions=True"):
        backtest(write_pack("feedback", POLICY + DECLINES), events, **options)

    os.environ["TOLLGATE"] = "missing"
    with raises(TaskError, "cannot find the tollgate executable"):
        backtest(pack, events, **options)


def check_bundled_policy(pack: Path, text: str) -> bool:
    """Checks a policy on events that fit its table. Returns false if it is refused."""
    keys = ("policy", "table", "time", "id")
    policy, table, time, identifier = (re.search(rf'^{key} = "(\w+)"', text, re.M)[1] for key in keys)
    body = re.search(rf"CREATE TABLE {table} \((.*?)\n\)", (pack / "schema.sql").read_text(), re.DOTALL)[1]
    columns = re.findall(r"^ +([a-z_]+) +([A-Z]+)", body, re.M)
    columns += re.findall(r'^(\w+) = "(VARCHAR)', text, re.M)
    choices = {
        "(action|decision)": ["PASS", "ALLOW", "REVIEW", "DECLINE"],
        "label": [None, None, "fraud", "chargeback", "declined", "genuine", "takeover"],
        "pan": [str(4_000_000_000_000_000 + number) for number in range(9)],
        r"\w+_iban": ["DE89370400440532013000", "GB82WEST12345698765432", "FR1420041010050500013M02606"],
        "phone": ["+15550100123"],
        "currency": ["978"] if table == "authorizations" else ["EUR", "USD"],
        "mti": ["0100"],
        r"\w*country": ["DE", "US", "KP"],
        "ip|address": [f"10.0.0.{number}" for number in range(4)],
        "request_id|risk_score|severity|euros|challenge": None,
    }

    def event(generator: random.Random, number: int) -> dict[str, Any]:
        row: dict[str, Any] = {}
        for name, sql_type in columns:
            listed = [values for pattern, values in choices.items() if re.fullmatch(pattern, name)]
            if name == identifier:
                row[name] = number if sql_type == "BIGINT" else f"e{number}"
            elif listed or name == time:
                row |= {name: generator.choice(listed[0])} if listed and listed[0] else {}
            elif sql_type == "VARCHAR":
                row[name] = f"k{generator.randrange(12)}"
            elif name in ("cents", "amount"):
                row[name] = generator.randrange(1, 80) * generator.choice([5, 9000])
            else:
                row[name] = generator.randrange(2 if sql_type == "TINYINT" else 12)
        return row

    events = write_events(1200, 200, event)
    options = {"policy": policy} | ({"label_time": "known"} if re.search("^label =", text, re.M) else {})
    if time != "at":
        renamed = pyarrow.parquet.read_table("events.parquet")
        pyarrow.parquet.write_table(renamed.rename_columns({"at": time}), "events.parquet")
        events = spark.read.parquet(os.path.abspath("events.parquet"))

    # The examples and the order of tied entities depend on the tokens.
    ignored = {"missed", "examples", "entity_precision_at_k"} if "\ntokens" in text else set()
    try:
        check_training_set(pack, events, 7, **options)
    except SequentialPolicyError as error:
        assert re.search(r"because rule \w+ reads", str(error)), error
        return False

    for buckets in (1, 7, 64):
        check_backtest(pack, events, buckets, ignored, **options)
    return True


def acceptance() -> None:
    pack = write_pack("shop", POLICY)
    events = write_events(6000, 90, payment)
    for step in ("observe", "export"):
        Path(f"kill-{step}").touch()
        check_training_set(pack, events, 7, label_time="known")
        assert not Path(f"kill-{step}").exists()

    inputs = Path("inputs")
    inputs.mkdir()
    check_training_set(pack, events, 64, label_time="known")
    read, total = ([path.stat().st_size for path in inputs.glob(name)] for name in ("observe.*", "route.*"))
    share = max(read) / sum(total)
    print(f"the largest task reads {share:.1%}", flush=True)
    assert share <= 0.2
    inputs.rename("measured")

    # Recorded actions are like another column of the event.
    table = pyarrow.parquet.read_table("events.parquet")
    pyarrow.parquet.write_table(table.append_column("recorded", table["action"]), "events.parquet")
    copy = write_pack("copy", POLICY + DECLINES.replace("p.action", "p.recorded"))
    (copy / "schema.sql").write_text(SCHEMA.replace("label VARCHAR", "recorded VARCHAR(8), label VARCHAR"))
    one_process("export", copy, "--output", "expected.parquet", "--label-time", "known")
    expected = pyarrow.parquet.read_table("expected.parquet").drop_columns("recorded")

    events = spark.read.parquet(os.path.abspath("events.parquet"))
    pack = write_pack("feedback", POLICY + DECLINES)
    found = training_set(pack, events, buckets=7, label_time="known", order_by="line", recorded_actions=True)
    assert rows_of(found.toArrow()) == rows_of(expected)

    refused = []
    for path in sorted(PACKS.glob("*/*.toml")):
        text = path.read_text()
        # The transit pack has no schema of its own, so one process cannot replay it either.
        if "\n[event]" in text and "test" not in path.name and path.parent.name != "transit":
            is_planned = check_bundled_policy(path.parent, text)
            print(f"{path.parent.name}/{path.stem}: {'equal' if is_planned else 'refused'}", flush=True)
            refused += [] if is_planned else [path.stem]

    assert refused == ["claims", "promotions", "spends"], refused


warnings.simplefilter("ignore")
wrapper = Path("wrapper.sh").resolve()
wrapper.write_text(WRAPPER.format(directory=wrapper.parent, executable=TOLLGATE))
wrapper.chmod(0o755)

settings = {"spark.executorEnv.TOLLGATE": str(wrapper), "spark.sql.session.timeZone": "UTC"}
with session.start(settings=settings) as spark:
    {"short": short, "acceptance": acceptance}[sys.argv[1]]()
print("done")
