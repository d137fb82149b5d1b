"""Starts the Spark session of a test."""

import os

from pyspark.sql import SparkSession

# Two executors in their own processes, each with one core and 1 GiB.
LOCAL_CLUSTER = "local-cluster[2,1,1024]"

# The optimizing compiler and the concurrent collector do not pay off in short runs.
JVM_OPTIONS = "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC"

DELTA = {
    "spark.sql.extensions": "io.delta.sql.DeltaSparkSessionExtension",
    "spark.sql.catalog.spark_catalog": "org.apache.spark.sql.delta.catalog.DeltaCatalog",
    # By default, every read of a table's log takes 50 tasks, and every VACUUM 10,000.
    "spark.databricks.delta.snapshotPartitions": "1",
    "spark.sql.sources.parallelPartitionDiscovery.parallelism": "2",
}


def start(master: str = LOCAL_CLUSTER, settings: dict[str, str] | None = None) -> SparkSession:
    """Returns a session with Delta Lake and PostgreSQL's JDBC driver on its class path."""
    os.environ["SPARK_LOCAL_IP"] = "127.0.0.1"
    os.environ.setdefault("SPARK_SCALA_VERSION", "2.13")
    jars = os.environ["SPARK_JARS"] + "/*"

    defaults = {
        "spark.driver.extraClassPath": jars,
        "spark.driver.extraJavaOptions": JVM_OPTIONS,
        "spark.executor.extraClassPath": jars,
        "spark.executor.extraJavaOptions": JVM_OPTIONS,
        "spark.log.level": "ERROR",
        "spark.sql.shuffle.partitions": "2",
        "spark.ui.enabled": "false",
        "spark.ui.showConsoleProgress": "false",
    }
    return SparkSession.builder.master(master).config(map=defaults | (settings or {})).getOrCreate()
