"""Backtests, training sets and tables on Apache Spark. Install the package with its `spark` extra.

See docs/guides/spark.md in the Tollgate repository.
"""

from ._lake import read_lake
from ._replay import RejectedRowsError, SequentialPolicyError, backtest, training_set
from ._table import merge_lake
from ._tasks import TaskError

__all__ = [
    "RejectedRowsError",
    "SequentialPolicyError",
    "TaskError",
    "backtest",
    "merge_lake",
    "read_lake",
    "training_set",
]
