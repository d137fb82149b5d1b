"""Reads training sets and saves trained models into a pack."""

import copy
import itertools
import json
import warnings
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any, BinaryIO

if TYPE_CHECKING:
    import pandas

_RANDOM_SAMPLES = 50
# The samples count toward the size limit of a pack.
_SAMPLE_VALUES_MAX = 5000


@dataclass(frozen=True)
class TrainingSet:
    """Point-in-time features and labels, with one row per event.

    `X`, `y` and `sample_weight` leave out the events whose outcome is unknown, such as declined ones.
    """

    frame: pandas.DataFrame
    """All events, with all of their columns."""
    features: list[str]
    """The names of the feature columns, in the policy's order."""

    @property
    def X(self) -> pandas.DataFrame:
        """The features as model inputs: strings as categories, and everything else as floats."""
        features = self._known[self.features]
        return features.astype({name: _input_type(features[name]) for name in self.features})

    @property
    def y(self) -> pandas.Series[int]:
        """1 for events that are labeled as fraud, and 0 for genuine ones."""
        return self._known["is_fraud"].astype(int)

    @property
    def sample_weight(self) -> pandas.Series[float]:
        """The number of events that each row represents, which is above 1 in a control group."""
        return self._known["sample_weight"]

    @property
    def _known(self) -> pandas.DataFrame:
        return self.frame[self.frame["sample_weight"] > 0]


def _input_type(column: pandas.Series[Any]) -> str:
    from pandas.api.types import infer_dtype

    kind = infer_dtype(column)
    if kind.startswith(("datetime", "timedelta", "bytes")):
        raise TypeError(f"feature {column.name} has type {kind}; convert it to a number in the policy")
    return "category" if kind in ("string", "categorical") else "float64"


def read_training_set(source: str | Path | BinaryIO) -> TrainingSet:
    """Reads a Parquet file that `tollgate rules export` wrote."""
    import pyarrow.parquet

    with pyarrow.parquet.ParquetFile(source) as file:
        metadata = file.metadata.metadata or {}
        features = metadata.get(b"tollgate.features")
        if features is None:
            raise ValueError(f"{source} is not a training set; create one with `tollgate rules export`")
        for message in json.loads(metadata.get(b"tollgate.warnings", "[]")):
            warnings.warn(message, stacklevel=2)
        return TrainingSet(file.read().to_pandas(integer_object_nulls=True), json.loads(features))


def save_model(model: Any, path: str | Path, X: pandas.DataFrame) -> None:
    """Saves a fitted binary classifier, regressor or isolation forest, with sample rows of `X`.

    Tollgate scores the samples on deployment and rejects the model if its scores differ from the library's.
    `path` must end in `.json` or `.ubj` for XGBoost, `.txt` for LightGBM, and `.onnx` for CatBoost and
    scikit-learn. The model must be a `lightgbm.Booster` or have the scikit-learn interface.
    """
    model = getattr(model, "best_estimator_", model)
    path, library = Path(path), type(model).__module__.partition(".")[0]
    suffixes = {"xgboost": [".json", ".ubj"], "lightgbm": [".txt"]}.get(library, [".onnx"])
    if path.suffix not in suffixes:
        raise ValueError(f"cannot save a {library} model as {path}; use {' or '.join(suffixes)}")
    if not hasattr(model, "fit") and library != "lightgbm":
        raise TypeError(f"expected an estimator such as XGBClassifier, but got {type(model).__name__}")
    samples = _samples(X)
    scores = _scores(model, samples)
    if library == "xgboost":
        model.save_model(path)
    elif library == "lightgbm":
        getattr(model, "booster_", model).save_model(path)
    elif library == "catboost":
        model.save_model(str(path), format="onnx")
    else:
        path.write_bytes(_onnx(model, samples))
    samples.insert(len(samples.columns), "score", scores, allow_duplicates=True)
    samples.to_csv(path.with_suffix(".samples.csv"), index=False)


def _samples(X: pandas.DataFrame) -> pandas.DataFrame:
    """Selects random rows, and rows with zeros and missing values, which libraries treat differently."""
    X = X.reset_index(drop=True)
    edge_cases = [row for mask in (X.isna(), X.isin([0])) for row in mask.idxmax()[mask.any()]]
    rows = dict.fromkeys([*edge_cases, *X.sample(min(len(X), _RANDOM_SAMPLES), random_state=0).index])
    return X.loc[list(rows)[: max(10, _SAMPLE_VALUES_MAX // len(X.columns))]]


def _scores(model: Any, X: pandas.DataFrame) -> Any:
    if not hasattr(model, "predict_proba"):
        scores = getattr(model, "decision_function", model.predict)(X)
        if scores.ndim > 1 and scores.shape[1] > 1:
            raise ValueError(f"the model has {scores.shape[1]} outputs; train it with the labels 0 and 1")
        return scores
    probabilities = model.predict_proba(X)
    if probabilities.shape[1] != 2:
        raise ValueError(f"the model has {probabilities.shape[1]} classes; train it with the labels 0 and 1")
    return probabilities[:, 1]


def _onnx(model: Any, X: pandas.DataFrame) -> bytes:
    from skl2onnx import convert_sklearn
    from skl2onnx.common.data_types import DoubleTensorType, FloatTensorType, StringTensorType

    # Histogram boosting compares doubles, whereas the other trees round their inputs to 32 bits.
    has_histograms = any(hasattr(step, "_predictors") for step in _estimators(model))
    number = DoubleTensorType if has_histograms else FloatTensorType

    # A ColumnTransformer selects columns by name, so it needs one input for each.
    if any(hasattr(step, "transformers") for step in model.get_params().values()):
        types = {"category": StringTensorType, "float64": number}
        inputs = [(name, types[_input_type(X[name])]([None, 1])) for name in X.columns]
    else:
        inputs = [("X", number([None, len(X.columns)]))]
    model = copy.deepcopy(model)
    for step in _estimators(model):
        # An ONNX model receives a missing string as "", so that is the value to impute.
        is_text_imputer = any(isinstance(value, str) for value in getattr(step, "statistics_", []))
        if is_text_imputer and not isinstance(step.missing_values, str):
            step.missing_values = ""
    converted = convert_sklearn(model, "model", inputs, target_opset={"": 17, "ai.onnx.ml": 3})
    _copy_missing_branches(model, converted.graph)
    _copy_histogram_thresholds(model, converted.graph)
    return bytes(converted.SerializeToString())


def _estimators(value: Any) -> Iterator[Any]:
    """Yields an estimator and all estimators that it contains."""
    if isinstance(value, (list, tuple)):
        for item in value:
            yield from _estimators(item)
    elif hasattr(value, "get_params"):
        yield value
        yield from _estimators(list(vars(value).values()))


def _copy_missing_branches(model: Any, graph: Any) -> None:
    """Sets the branch that a missing value takes at each split, which skl2onnx omits."""
    # The graph does not name its trees, so they are matched by their structure, and then by their order.
    branches = defaultdict(list)
    for step in _estimators(model):
        if hasattr(getattr(step, "tree_", None), "missing_go_to_left"):
            structure = tuple(zip(step.tree_.feature.clip(0), step.tree_.children_right.clip(0)))
            branches[structure].append(step.tree_.missing_go_to_left)
    for operator in graph.node:
        nodes = {attribute.name.removeprefix("nodes_"): attribute.ints for attribute in operator.attribute}
        for _, tree in itertools.groupby(enumerate(nodes.get("treeids", [])), key=lambda node: node[1]):
            indexes = [index for index, _ in tree]
            structure = tuple((nodes["featureids"][i], nodes["falsenodeids"][i]) for i in indexes)
            if found := branches.get(structure):
                for index, goes_left in zip(indexes, found.pop(0)):
                    nodes["missing_value_tracks_true"][index] = int(goes_left == 1)


def _copy_histogram_thresholds(model: Any, graph: Any) -> None:
    """Restores the thresholds of histogram boosting, which skl2onnx rounds to 32 bits."""
    import numpy
    from onnx import helper, numpy_helper

    # As above, the ensembles are matched by their structure, and then by their order.
    thresholds = defaultdict(list)
    for step in _estimators(model):
        if hasattr(step, "_predictors"):
            nodes = numpy.concatenate([tree.nodes for trees in step._predictors for tree in trees])
            thresholds[tuple(nodes["feature_idx"])].append(nodes["num_threshold"])

    for operator in graph.node:
        attributes = {attribute.name: attribute for attribute in operator.attribute}
        features = attributes.get("nodes_featureids")
        if features and (found := thresholds.get(tuple(features.ints))):
            exact = numpy_helper.from_array(found.pop(0))
            attributes["nodes_values"].CopyFrom(helper.make_attribute("nodes_values_as_tensor", exact))
