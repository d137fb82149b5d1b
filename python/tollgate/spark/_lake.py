"""Reads a Parquet export, whose labels, erasures and restores are in files of their own."""

import warnings
from collections import defaultdict
from functools import reduce
from typing import Any

from pyspark.sql import DataFrame, SparkSession
from pyspark.sql import functions as F
from pyspark.sql.types import DataType, DecimalType, DoubleType, IntegralType, LongType, StringType

CHANGES = "tollgate_changes"
ERASURES = "tollgate_erasures"
RESTORES = "tollgate_restores"

LABEL_COLUMNS = ["tollgate_label", "tollgate_label_time", "tollgate_label_commit_time"]


def read_lake(spark: SparkSession, lake: str, dataset: str) -> DataFrame:
    """Returns the rows of an event table or stream in a Parquet export, without erased and undone ones.

    `lake` is the export's destination. Decisions get the columns `tollgate_label`, `tollgate_label_time`
    and `tollgate_label_commit_time`. The result covers the files that exist now.

    Raises `ValueError` if the dataset has no files.
    """
    source = Directory(spark, lake)
    name = dataset.lower()

    # A restore is recorded before its first file is written, so it must be looked up after the files.
    files = {each: source.files(each) for each in (name, CHANGES, ERASURES)}
    is_undone = undone_condition(spark, source.files(RESTORES))
    frames = {each: source.read(each, paths) for each, paths in files.items() if paths}
    if name not in frames:
        raise ValueError(f"{lake} has no files of {dataset}; its datasets are {', '.join(source.names())}")

    frames = {each: frame.where(f"NOT ({is_undone})") for each, frame in frames.items()}
    rows = frames[name]
    if ERASURES in frames and name != ERASURES:
        rows = without_erased(rows, name, frames[ERASURES])

    if CHANGES in frames and "tollgate_policy" in rows.columns:
        labels = latest_labels(frames[CHANGES], name)
        labels = labels.toDF("tollgate_event", *LABEL_COLUMNS)
        labeled = rows.drop(*LABEL_COLUMNS).join(labels, "tollgate_event", "left")
        rows = labeled.select([f"`{column}`" for column in rows.columns])

    return rows


def latest_labels(changes: DataFrame, name: str) -> DataFrame:
    """Returns `tollgate_event`, `value`, `known_at` and `committed_at` for each labeled event of a table.

    Warns about the changes that a replay of the labeled events cannot reflect.
    """
    changes = changes.where(F.col("name") == name)
    is_label = "kind = 'label'"
    replaced = f"count_if({is_label}) - count(DISTINCT if({is_label}, tollgate_event, NULL)) AS replaced"
    (counts,) = changes.selectExpr(replaced, "count_if(kind = 'edit') AS edits").collect()

    if counts.replaced:
        warnings.warn(f"replaced labels in {name}: {counts.replaced}; each event has only its latest label")
    if counts.edits:
        warnings.warn(
            f"the export lacks the rows and labels that SQL or `tollgate load` wrote to {name}; "
            "add them with `tollgate rules import` and `tollgate rules label`"
        )

    label = "struct(value, known_at, tollgate_time AS committed_at)"
    latest = F.expr(f"max_by({label}, struct(tollgate_time, tollgate_offset))")
    labels = changes.where(f"{is_label} AND is_latest").groupBy("tollgate_event").agg(latest.alias("latest"))
    return labels.where("latest.value IS NOT NULL").select("tollgate_event", "latest.*")


def without_erased(rows: DataFrame, name: str, erasures: DataFrame) -> DataFrame:
    """Removes the erased rows of a dataset."""
    for erased, condition in erasure_conditions(erasures, name, rows.columns):
        rows = rows.alias("t").join(erased.alias("s"), F.expr(condition), "left_anti")
    return rows


def undone_condition(spark: SparkSession, restores: list[str]) -> str:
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


def erasure_conditions(erasures: DataFrame, name: str, columns: list[str]) -> list[tuple[DataFrame, str]]:
    """Returns sets of erasures `s`, each with the condition under which it removes a row `t` of a dataset."""

    def has_key(column: str) -> str:
        return f"sha2(cast(t.`{column}` AS string), 256) = s.key_hash AND t.tollgate_time <= s.tollgate_time"

    keys = erasures.where("key_hash IS NOT NULL")
    if name == CHANGES:
        found = [(keys, f"t.name = s.name AND t.key_column <=> s.field AND {has_key('key')}")]
    else:
        keys = keys.where(F.col("name") == name)
        fields = [row.field for row in keys.select("field").distinct().collect() if row.field in columns]
        found = [(keys.where(F.col("field") == field), has_key(field)) for field in fields]

    if "tollgate_event" in columns:
        found.append((erasures.where("tollgate_event IS NOT NULL"), "t.tollgate_event = s.tollgate_event"))
    return found


def common_types(frames: list[DataFrame]) -> dict[str, DataType]:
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


def cast(frame: DataFrame, types: dict[str, DataType]) -> DataFrame:
    """Converts the columns to `types`, and adds the missing ones as NULL."""
    values = {name: F.col(f"`{name}`") if name in frame.columns else F.lit(None) for name in types}
    return frame.select([value.cast(types[name]).alias(name) for name, value in values.items()])


class Directory:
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
        pattern = "*.parquet" if name == RESTORES else "tollgate_date=*/*.parquet"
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

        types = common_types(frames)
        rows = reduce(DataFrame.union, (cast(frame, types) for frame in frames))
        if "tollgate_policy" in types:
            rows = rows.withColumn("tollgate_label", F.lit(None).cast("string"))
            rows = rows.withColumn("tollgate_label_time", F.lit(None).cast("timestamp"))
            rows = rows.withColumn("tollgate_label_commit_time", F.lit(None).cast("timestamp"))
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
