"""Maintains Delta tables from a Parquet export.

Every step can be repeated, and the exported files are removed last. A run that fails is therefore completed
by the next one.
"""

import warnings
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from uuid import uuid4

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F

from ._lake import (
    CHANGES,
    ERASURES,
    LABEL_COLUMNS,
    RESTORES,
    Directory,
    cast,
    common_types,
    erasure_conditions,
    latest_labels,
    undone_condition,
    without_erased,
)

_UNDONE = "tollgate_undone"

_PROPERTIES = {
    # Statistics are stored in the transaction log, from which an erased key could not be removed.
    "delta.dataSkippingStatsColumns": "tollgate_time",
    # A deletion vector would leave an erased row in its file.
    "delta.enableDeletionVectors": "false",
}


def merge_lake(spark: SparkSession, lake: str, tables: str) -> dict[str, int]:
    """Moves the files of a Parquet export into Delta tables, and applies labels, erasures and restores.

    `lake` is the export's destination. Each of its datasets becomes a table of the same name under the
    directory `tables`. Returns the number of files that were merged and removed, by dataset.

    Only one call may run at a time. A call that applies an erasure deletes all earlier versions of the
    tables, which fails queries that are still reading them.

    Raises `ValueError` if the session lacks Delta Lake or `lake` does not exist.
    """
    if "DeltaSparkSessionExtension" not in (spark.conf.get("spark.sql.extensions", None) or ""):
        raise ValueError("Delta Lake is not enabled in this session; see docs/guides/spark.md")

    source = Directory(spark, lake)
    target = Directory(spark, tables)
    if not source.exists():
        raise ValueError(f"{lake} does not exist; pass the directory that `to` names in [[export]]")
    if (target.path + "/").startswith(source.path + "/"):
        raise ValueError(f"{tables} is inside the lake; choose another directory for the tables")

    # A restore is recorded before its first file is written, so it must be looked up after the files.
    files = {name: source.files(name) for name in source.names() if name != RESTORES}
    files = {name: paths for name, paths in files.items() if paths}
    is_undone = undone_condition(spark, source.files(RESTORES))

    # The other datasets depend on the erasures, and decisions also on the changes.
    names = [name for name in target.names() if _Table(target, name).is_from_lake()]
    names = sorted({*names, *files}, key=lambda name: (name != ERASURES, name != CHANGES, name))
    erasures = _Table(target, ERASURES)
    for name in names:
        table = _Table(target, name)
        undone = _Table(target, f"{_UNDONE}/{name}")

        # An erasure stays in effect even if a restore undoes it.
        is_erasable = name != ERASURES and erasures.exists()
        if name in files:
            rows = source.read(name, files[name])
            table.append(without_erased(rows, name, erasures.read()) if is_erasable else rows)

        if name != ERASURES and "tollgate_batch" in table.read().columns:
            # A later restore can return to the history that an earlier one left.
            table.move(is_undone, undone)
            undone.move(f"NOT ({is_undone})", table)

        if "tollgate_policy" in table.read().columns:
            _apply_labels(table, name, _Table(target, CHANGES))

        for each in filter(_Table.exists, [table, undone]):
            if is_erasable and ERASURES in files:
                new = source.read(ERASURES, files[ERASURES])
                each.erase(erasure_conditions(new, name, each.read().columns))
            elif name in files:
                spark.sql(f"VACUUM {each.name}")

    if erasures.exists() and not erasures.read().where(is_undone).isEmpty():
        warnings.warn("a restore has undone erasures, which stay in effect in the tables", stacklevel=2)

    for paths in files.values():
        source.remove(paths)
    return {name: len(paths) for name, paths in files.items()}


def _apply_labels(decisions: _Table, name: str, changes: _Table) -> None:
    """Sets each decision's label and its times to those of its latest change."""
    if not changes.exists():
        return

    labels = latest_labels(changes.read(), name)

    # An append adds the columns that a table lacks, but a run may have no new decisions.
    if "tollgate_label_commit_time" not in decisions.read().columns:
        sql = f"ALTER TABLE {decisions.name} ADD COLUMN tollgate_label_commit_time TIMESTAMP"
        labels.sparkSession.sql(sql)

    # Only the files that contain one of these events are rewritten.
    stored = decisions.read().select("tollgate_event", *LABEL_COLUMNS)
    outdated = stored.join(labels, "tollgate_event", "left")
    sources = list(zip(LABEL_COLUMNS, ["value", "known_at", "committed_at"], strict=True))
    outdated = outdated.where(" OR ".join(f"NOT ({column} <=> {source})" for column, source in sources))
    decisions.merge(
        outdated.dropDuplicates(["tollgate_event"]),
        "t.tollgate_event = s.tollgate_event",
        "UPDATE SET " + ", ".join(f"{column} = s.{source}" for column, source in sources),
    )


class _Table:
    """A Delta table, which is created by its first append."""

    def __init__(self, directory: Directory, name: str) -> None:
        self._spark = directory.spark
        self._path = f"{directory.path}/{name}"
        self.name = f"delta.`{self._path}`"

    def exists(self) -> bool:
        jvm: Any = self._spark._jvm
        return bool(jvm.io.delta.tables.DeltaTable.isDeltaTable(self._spark._jsparkSession, self._path))

    def is_from_lake(self) -> bool:
        return self.exists() and "tollgate_file" in self.read().columns

    def read(self) -> DataFrame:
        return self._spark.read.format("delta").load(self._path)

    def append(self, rows: DataFrame) -> None:
        """Adds the rows of the exported files that the table does not contain yet."""
        if self.exists():
            stored = self.read()
            types = common_types([stored, rows])
            if any(types[field.name] != field.dataType for field in stored.schema):
                self._write(cast(stored, types), "overwrite", overwriteSchema="true")

            days = [row.tollgate_date for row in rows.select("tollgate_date").distinct().collect()]
            known = self.read().where(F.col("tollgate_date").isin(days)).select("tollgate_file").distinct()
            rows = cast(rows, types).join(known, "tollgate_file", "left_anti")
            self._write(rows, "append", mergeSchema="true")
        else:
            self._write(rows, "append", **_PROPERTIES)

    def move(self, condition: str, destination: _Table) -> None:
        """Moves the rows that meet a condition, which must select whole exported files."""
        if self.exists() and not self.read().where(condition).isEmpty():
            destination.append(self.read().where(condition))
            self._spark.sql(f"DELETE FROM {self.name} WHERE {condition}")

    def merge(self, source: DataFrame, condition: str, action: str) -> None:
        """Performs an action on the rows `t` that match a row `s` of `source`."""
        view = f"tollgate_{uuid4().hex}"
        source.createTempView(view)
        statement = f"MERGE INTO {self.name} t USING {view} s ON {condition} WHEN MATCHED THEN {action}"
        try:
            self._spark.sql(statement)
        finally:
            self._spark.catalog.dropTempView(view)

    def erase(self, erasures: list[tuple[DataFrame, str]]) -> None:
        """Deletes rows, together with the earlier versions of the table that still contain them."""
        for erased, condition in erasures:
            self.merge(erased, condition, "DELETE")

        if erasures:
            with _setting(self._spark, "spark.databricks.delta.retentionDurationCheck.enabled", "false"):
                self._spark.sql(f"VACUUM {self.name} RETAIN 0 HOURS")

    def _write(self, rows: DataFrame, mode: str, **options: str) -> None:
        writer = rows.hint("rebalance", "tollgate_date").write.format("delta").partitionBy("tollgate_date")
        writer.options(**options).mode(mode).save(self._path)


@contextmanager
def _setting(spark: SparkSession, name: str, value: str) -> Iterator[None]:
    """Changes a setting of the session temporarily."""
    previous = spark.conf.get(name, None)
    spark.conf.set(name, value)
    try:
        yield
    finally:
        if previous is None:
            spark.conf.unset(name)
        else:
            spark.conf.set(name, previous)
