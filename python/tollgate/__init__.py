"""Client for Tollgate: decisions, labels, imports, training sets and models.

See docs/guides/clients.md in the Tollgate repository.
"""

from ._client import Client, Decision, ImportResult, Label, LabelResult
from ._training import TrainingSet, read_training_set, save_model
from ._transport import RequestError, TollgateError, UnavailableError, WrongCellError

__all__ = [
    "Client",
    "Decision",
    "ImportResult",
    "Label",
    "LabelResult",
    "RequestError",
    "TollgateError",
    "TrainingSet",
    "UnavailableError",
    "WrongCellError",
    "read_training_set",
    "save_model",
]
