"""Backtests and training sets on Spark.

Spark moves opaque blocks of events between buckets, and the `tollgate` executable does everything else.
crates/analysis/src/offline/distributed.rs describes the steps.
"""

import itertools
import json
import secrets
import warnings
import weakref
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from pyspark import StorageLevel
from pyspark.sql import DataFrame, functions, types

from . import _tasks

_BLOCKS = "bucket int, block binary"

_TYPES = {
    "Boolean": types.BooleanType(),
    "TinyInt": types.ByteType(),
    "SmallInt": types.ShortType(),
    "Integer": types.IntegerType(),
    "BigInt": types.LongType(),
    "Float": types.DoubleType(),
    "Decimal": types.DecimalType(38, 12),
    "Timestamp": types.TimestampType(),
    "Text": types.StringType(),
    "Binary": types.BinaryType(),
}


class SequentialPolicyError(ValueError):
    """A decision for one customer can affect those for another, so the events cannot be divided."""


class RejectedRowsError(ValueError):
    """More than `max_rejected` rows are invalid, or conflict with another row that has the same ID."""


@dataclass(frozen=True, kw_only=True)
class _Options:
    """The options of both functions. docs/guides/spark.md describes them."""

    policy: str | None = None
    since: datetime | None = None
    until: datetime | None = None
    columns: Mapping[str, str] = field(default_factory=dict)
    label_column: str | None = None
    label_time: str | None = None
    label_delay: str | None = None
    arrival_time: str | None = None
    time_format: str | None = None
    order_by: str | Sequence[str] | None = None
    buckets: int | None = None
    max_rejected: int = 0
    recorded_actions: bool = False


def training_set(pack: str | Path, events: DataFrame, **options: Any) -> DataFrame:
    """Returns the rows that `tollgate rules export` writes for the events, in no particular order.

    The events are validated at once, and evaluated when the result is used. The feature columns have the
    metadata `tollgate.feature`. docs/guides/spark.md describes the options.
    """
    run = _Run(pack, events, _Options(**options), ranking=None)
    try:
        blocks = run.observe()
    except BaseException:
        run.release()
        raise

    for message in run.plan["warnings"] + run.request["survey"]["warnings"]:
        warnings.warn(message, stacklevel=2)

    schema = types.StructType()
    for column in run.plan["fields"]:
        metadata = {"tollgate.feature": True} if column["is_feature"] else None
        schema.add(column["name"], _TYPES[column["type"]], metadata=metadata)

    rows = run.map("export", blocks, schema)
    weakref.finalize(rows, run.release).atexit = False  # type: ignore[misc, unused-ignore]
    return rows


def backtest(
    pack: str | Path,
    events: DataFrame,
    *,
    top_k: int | None = None,
    exclude: str | None = None,
    ranking: bool = True,
    **options: Any,
) -> dict[str, Any]:
    """Returns the result that `tollgate rules backtest --json` prints for the events.

    One task ranks the scores of all events, unless `ranking` is false. docs/guides/spark.md describes the
    other options.
    """
    run = _Run(pack, events, _Options(**options), ranking={"top_k": top_k, "exclude": exclude})
    for message in run.plan["warnings"]:
        warnings.warn(message, stacklevel=2)

    try:
        measurements = run.map("measure", run.observe(), has_scores=ranking)
        (report,) = run.map("report", measurements.repartition(1)).collect()
    finally:
        run.release()

    result: dict[str, Any] = json.loads(report.block)
    return result


class _Run:
    """The Spark stages of one call."""

    def __init__(self, pack: str | Path, events: DataFrame, options: _Options, ranking: Any) -> None:
        self.pack = Path(pack).resolve()
        self.events = events
        self.max_rejected = options.max_rejected
        self.distinct: DataFrame | None = None

        spark = events.sparkSession
        default_buckets = int(spark.conf.get("spark.sql.shuffle.partitions") or 200)
        names = ["policy", "label_column", "label_time", "label_delay", "arrival_time", "time_format"]
        self.request: dict[str, Any] = {name: getattr(options, name) for name in names} | {
            "headers": events.columns,
            "columns": dict(options.columns),
            "order_by": [options.order_by] if isinstance(options.order_by, str) else options.order_by,
            "since_us": _microseconds("since", options.since),
            "until_us": _microseconds("until", options.until),
            "buckets": default_buckets if options.buckets is None else options.buckets,
            "recorded_actions": options.recorded_actions,
            "ranking": ranking,
            "has_scores": True,
        }

        self.plan = _tasks.run_on_driver(self.pack, self.request | {"step": "plan"})
        if "refusal" in self.plan:
            raise _refusal(self.plan)

        files = {name: (self.pack / name).read_bytes() for name in self.plan["files"]}
        self.files = spark.sparkContext.broadcast(files)
        self.labels = _partition_labels(self.request["buckets"])

    def map(self, step: Any, rows: DataFrame, schema: Any = _BLOCKS, **settings: Any) -> DataFrame:
        """Pipes each partition through a task."""
        name = self.pack.name
        files = self.files
        request = self.request | settings | {"step": step}

        def task(batches: Any) -> Any:
            return _tasks.run_on_executor(name, files.value, request, batches)

        return rows.mapInArrow(task, schema)

    def shuffle(self, blocks: DataFrame) -> DataFrame:
        """Moves each bucket to a partition of its own."""
        label = functions.get(functions.lit(self.labels), functions.col("bucket"))
        return blocks.repartition(len(self.labels), label)

    def observe(self) -> DataFrame:
        """Validates the events, and returns the input of the last stage."""
        names = [f"column_{index}" for index in range(len(self.events.columns))]
        used = self.events.toDF(*names).select([names[index] for index in self.plan["used_columns"]])
        prepared = self.map("prepare", used, secret=secrets.token_hex(32))
        self.distinct = self.map("deduplicate", self.shuffle(prepared)).persist(StorageLevel.DISK_ONLY)

        summaries = [bytes(row.block) for row in self.distinct.where("bucket < 0").collect()]
        survey = _tasks.run_on_driver(self.pack, self.request | {"step": "survey"}, summaries)
        self.request["survey"] = survey

        if (rejected := survey["input"]["rejected"]) > self.max_rejected:
            reasons = "".join(f"\n  {reason}" for reason in survey["input"]["reasons"])
            raise RejectedRowsError(
                f"rejected rows: {rejected}; correct them, or raise max_rejected to omit them{reasons}"
            )

        blocks = self.shuffle(self.map("route", self.distinct.where("bucket >= 0")))
        for stage in range(self.plan["stages"] - 1):
            blocks = self.shuffle(self.map({"observe": stage}, blocks))
        return blocks

    def release(self) -> None:
        """Frees the deduplicated events. Spark computes them again if a later action needs them."""
        if self.distinct is not None and self.distinct.sparkSession.sparkContext._jsc is not None:
            self.distinct.unpersist()


def _refusal(plan: dict[str, Any]) -> SequentialPolicyError:
    if plan["reads_actions"]:
        recorded = "pass recorded_actions=True to read the actions of the input instead"
    else:
        recorded = "replay that input as recorded: add its values to the events, and read that column"

    return SequentialPolicyError(
        f"cannot divide the events among tasks, because {plan['refusal']}; "
        f"use one process (`tollgate rules backtest --events` or `export --events`), or {recorded}"
    )


def _microseconds(name: str, time: datetime | None) -> int | None:
    if time is None:
        return None
    if time.tzinfo is None:
        raise ValueError(f"{name} has no time zone; add one, such as tzinfo=UTC")
    return (time - datetime(1970, 1, 1, tzinfo=UTC)) // timedelta(microseconds=1)


def _partition_labels(count: int) -> list[int]:
    """Returns, for each of `count` partitions, an integer that Spark's hash partitioning assigns to it.

    Hashing the bucket numbers themselves would leave some tasks with several buckets, and others with none.
    """
    labels: dict[int, int] = {}
    for label in itertools.takewhile(lambda _: len(labels) < count, itertools.count()):
        labels.setdefault(_murmur3(label) % count, label)
    return [labels[partition] for partition in range(count)]


def _murmur3(number: int) -> int:
    """Returns Spark's `hash` of an integer."""

    def rotated(bits: int, count: int) -> int:
        return (bits % 2**32 << count | bits % 2**32 >> 32 - count) % 2**32

    bits = rotated(number * 0xCC9E2D51, 15) * 0x1B873593
    bits = (rotated(42 ^ bits, 13) * 5 + 0xE6546B64) % 2**32 ^ 4
    for shift, factor in [(16, 0x85EBCA6B), (13, 0xC2B2AE35), (16, 1)]:
        bits = (bits ^ bits >> shift) * factor % 2**32
    return bits - 2**32 * (bits >> 31)
