"""Maintains Delta tables from a Parquet export.

Every step can be repeated, and the exported files are removed last. A run that fails is therefore completed
by the next one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from functools import reduce
from typing import Any
from uuid import uuid4

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.types import DataType, DecimalType, DoubleType, IntegralType, LongType, StringType

_CHANGES = "tollgate_changes"
_ERASURES = "tollgate_erasures"
_RESTORES = "tollgate_restores"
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

    source = _Directory(spark, lake)
    target = _Directory(spark, tables)
    if not source.exists():
        raise ValueError(f"{lake} does not exist; pass the directory that `to` names in [[export]]")
    if (target.path + "/").startswith(source.path + "/"):
        raise ValueError(f"{tables} is inside the lake; choose another directory for the tables")

    # A restore is recorded before its first file is written, so it must be looked up after the files.
    files = {name: source.files(name) for name in source.names() if name != _RESTORES}
    files = {name: paths for name, paths in files.items() if paths}
    is_undone = _undone_condition(spark, source.files(_RESTORES))

    # The other datasets depend on the erasures, and decisions also on the changes.
    names = [name for name in target.names() if _Table(target, name).is_from_lake()]
    names = sorted({*names, *files}, key=lambda name: (name != _ERASURES, name != _CHANGES, name))
    erasures = _Table(target, _ERASURES)
    for name in names:
        table = _Table(target, name)
        undone = _Table(target, f"{_UNDONE}/{name}")

        # An erasure stays in effect even if a restore undoes it.
        is_erasable = name != _ERASURES and erasures.exists()
        if name in files:
            rows = source.read(name, files[name])
            for erased, condition in _erased(erasures.read(), name, rows.columns) if is_erasable else []:
                rows = rows.alias("t").join(erased.alias("s"), F.expr(condition), "left_anti")
            table.append(rows)

        if name != _ERASURES and "tollgate_batch" in table.read().columns:
            # A later restore can return to the history that an earlier one left.
            table.move(is_undone, undone)
            undone.move(f"NOT ({is_undone})", table)

        if "tollgate_policy" in table.read().columns:
            _apply_labels(table, name, _Table(target, _CHANGES))

        for each in filter(_Table.exists, [table, undone]):
            if is_erasable and _ERASURES in files:
                each.erase(_erased(source.read(_ERASURES, files[_ERASURES]), name, each.read().columns))
            elif name in files:
                spark.sql(f"VACUUM {each.name}")

    for paths in files.values():
        source.remove(paths)
    return {name: len(paths) for name, paths in files.items()}


def _undone_condition(spark: SparkSession, restores: list[str]) -> str:
    """Returns a SQL condition for the rows that restores have undone."""
    rows = spark.read.parquet(*restores).orderBy("restored_at").collect() if restores else []
    latest = {row.tollgate_source: row.restored_at for row in rows}

    ranges = [
        f"tollgate_source = '{row.tollgate_source}' "
        f"AND tollgate_batch > {row.after_batch} AND tollgate_batch < {row.before_batch}"
        for row in rows
        if row.restored_at == latest[row.tollgate_source]
    ]
    return " OR ".join(ranges) or "false"


def _erased(erasures: DataFrame, name: str, columns: list[str]) -> list[tuple[DataFrame, str]]:
    """Returns sets of erasures `s`, each with the condition under which it removes a row `t` of a dataset."""

    def has_key(column: str) -> str:
        return f"sha2(cast(t.`{column}` AS string), 256) = s.key_hash AND t.tollgate_time <= s.tollgate_time"

    keys = erasures.where("key_hash IS NOT NULL")
    if name == _CHANGES:
        found = [(keys, f"t.name = s.name AND {has_key('key')}")]
    else:
        keys = keys.where(F.col("name") == name)
        fields = [row.field for row in keys.select("field").distinct().collect() if row.field in columns]
        found = [(keys.where(F.col("field") == field), has_key(field)) for field in fields]

    if "tollgate_event" in columns:
        found.append((erasures.where("tollgate_event IS NOT NULL"), "t.tollgate_event = s.tollgate_event"))
    return found


def _apply_labels(decisions: _Table, name: str, changes: _Table) -> None:
    """Sets each decision's label and label time to those of its latest change."""
    if not changes.exists():
        return

    labels = changes.read().where((F.col("name") == name) & F.expr("kind = 'label' AND is_latest"))
    latest = F.expr("max_by(struct(value, known_at), struct(tollgate_time, tollgate_offset))")
    labels = labels.groupBy("tollgate_event").agg(latest.alias("latest"))
    labels = labels.where("latest.value IS NOT NULL").select("tollgate_event", "latest.*")

    # Only the files that contain one of these events are rewritten.
    stored = decisions.read().select("tollgate_event", "tollgate_label", "tollgate_label_time")
    outdated = stored.join(labels, "tollgate_event", "left")
    outdated = outdated.where("NOT (tollgate_label <=> value AND tollgate_label_time <=> known_at)")
    decisions.merge(
        outdated.dropDuplicates(["tollgate_event"]),
        "t.tollgate_event = s.tollgate_event",
        "UPDATE SET tollgate_label = s.value, tollgate_label_time = s.known_at",
    )


def _common_types(frames: list[DataFrame]) -> dict[str, DataType]:
    """Returns a type for each column that can hold its values in all `frames`."""
    numeric: list[DataType] = [LongType(), DecimalType(38, 12), DoubleType()]

    def wider(first: DataType, second: DataType) -> DataType:
        if first in numeric and second in numeric:
            return max(first, second, key=numeric.index)
        return first if first == second else StringType()

    # All integers are stored with 64 bits, so that widening one does not rewrite its table.
    types: dict[str, DataType] = {}
    for field in (field for frame in frames for field in frame.schema):
        new = LongType() if isinstance(field.dataType, IntegralType) else field.dataType
        types[field.name] = wider(types.get(field.name, new), new)
    return types


def _cast(frame: DataFrame, types: dict[str, DataType]) -> DataFrame:
    """Converts the columns to `types`, and adds the missing ones as NULL."""
    values = {name: F.col(f"`{name}`") if name in frame.columns else F.lit(None) for name in types}
    return frame.select([value.cast(types[name]).alias(name) for name, value in values.items()])


class _Directory:
    """A directory in any of Hadoop's file systems."""

    def __init__(self, spark: SparkSession, path: str) -> None:
        self.spark = spark
        jvm: Any = spark._jvm
        self._apache = jvm.org.apache
        self._configuration = spark._jsparkSession.sessionState().newHadoopConf()

        root = self._apache.hadoop.fs.Path(path)
        self._system = root.getFileSystem(self._configuration)
        self.path: str = self._system.makeQualified(root).toString()

    def exists(self) -> bool:
        return bool(self._system.exists(self._apache.hadoop.fs.Path(self.path)))

    def names(self) -> list[str]:
        """Returns the names of the subdirectories that are not hidden."""
        entries = self._system.listStatus(self._apache.hadoop.fs.Path(self.path)) if self.exists() else []
        names = [entry.getPath().getName() for entry in entries if entry.isDirectory()]
        return [name for name in names if not name.startswith(".")]

    def files(self, name: str) -> list[str]:
        """Returns the paths of a dataset's files."""
        pattern = "*.parquet" if name == _RESTORES else "tollgate_date=*/*.parquet"
        entries = self._system.globStatus(self._apache.hadoop.fs.Path(self.path, f"{name}/{pattern}"))
        return [entry.getPath().toString() for entry in entries or []]

    def read(self, name: str, paths: list[str]) -> DataFrame:
        """Reads files of a dataset, with the name of each row's file in `tollgate_file`."""
        # Spark cannot read files together whose columns differ in type.
        groups = defaultdict(list)
        for path in paths:
            groups[self._schema(path)].append(path)

        reader = self.spark.read.option("basePath", f"{self.path}/{name}")
        frames = [reader.parquet(*group) for group in groups.values()]
        frames = [frame.withColumn("tollgate_file", F.col("_metadata.file_name")) for frame in frames]

        types = _common_types(frames)
        rows = reduce(DataFrame.union, (_cast(frame, types) for frame in frames))
        if "tollgate_policy" in types:
            rows = rows.withColumn("tollgate_label", F.lit(None).cast("string"))
            rows = rows.withColumn("tollgate_label_time", F.lit(None).cast("timestamp"))
        return rows

    def remove(self, paths: list[str]) -> None:
        for path in paths:
            if not self._system.delete(self._apache.hadoop.fs.Path(path), False):
                raise OSError(f"cannot remove {path}; the job needs permission to delete the exported files")

    def _schema(self, path: str) -> str:
        parquet = self._apache.parquet.hadoop
        file = parquet.util.HadoopInputFile.fromPath(self._apache.hadoop.fs.Path(path), self._configuration)
        reader = parquet.ParquetFileReader.open(file)
        try:
            return str(reader.getFileMetaData().getSchema().toString())
        finally:
            reader.close()


class _Table:
    """A Delta table, which is created by its first append."""

    def __init__(self, directory: _Directory, name: str) -> None:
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
            types = _common_types([stored, rows])
            if any(types[field.name] != field.dataType for field in stored.schema):
                self._write(_cast(stored, types), "overwrite", overwriteSchema="true")

            days = [row.tollgate_date for row in rows.select("tollgate_date").distinct().collect()]
            known = self.read().where(F.col("tollgate_date").isin(days)).select("tollgate_file").distinct()
            rows = _cast(rows, types).join(known, "tollgate_file", "left_anti")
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
