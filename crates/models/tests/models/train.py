"""Trains the small models in this directory and writes their reference scores to scores.json.

    pip install xgboost lightgbm scikit-learn skl2onnx onnxmltools onnxruntime
    python train.py

The payments are synthetic. The tests in crates/models/src read the files and need no Python.
"""

import json
from pathlib import Path

import lightgbm
import numpy as np
import onnxmltools
import onnxruntime
import skl2onnx
import sklearn
import xgboost
from onnx import TensorProto, helper, numpy_helper
from onnxmltools.convert.common.data_types import FloatTensorType
from sklearn import ensemble, impute, linear_model, neural_network, svm, tree
from sklearn.pipeline import make_pipeline
from sklearn.preprocessing import StandardScaler

HERE = Path(__file__).parent
random = np.random.default_rng(8)
scores = {}


def payments(count):
    """Returns rows of cents, earlier payment count, signed drift and an abroad flag. Values repeat so that
    many lie exactly on a threshold."""
    columns = [
        random.integers(1, 40, count) * 500,
        random.integers(0, 12, count),
        random.integers(-20, 20, count) / 10,
        random.integers(0, 2, count),
    ]
    return np.column_stack(columns).astype(np.float32)


def with_gaps(rows):
    return np.where(random.random(rows.shape) < 0.2, np.nan, rows).astype(np.float32)


complete = payments(2000)
gaps = with_gaps(complete)
loss = complete @ [1 / 6000, -0.3, 0.8, 1.2] - 1.5 + random.normal(0, 0.7, len(complete))
fraud = (loss > 0).astype(int)
test_rows = np.vstack([payments(40), with_gaps(payments(40))])
is_complete = ~np.isnan(test_rows).any(axis=1)


def predicted(model, rows):
    return model.predict_proba(rows)[:, 1] if hasattr(model, "predict_proba") else model.predict(rows)


def as_json(name, model):
    model.save_model(HERE / name)
    scores[name] = predicted(model, test_rows)


def converted(model, **options):
    types = [("input", FloatTensorType([None, 4]))]
    if isinstance(model, xgboost.XGBModel):
        graph = onnxmltools.convert_xgboost(model, initial_types=types)
    elif isinstance(model, lightgbm.LGBMModel):
        graph = onnxmltools.convert_lightgbm(model, initial_types=types)
    else:
        graph = skl2onnx.to_onnx(model, complete[:1], options=options or None)
    graph.graph.name = "model"
    return graph.SerializeToString()


def run(name, graph):
    (HERE / name).write_bytes(graph)
    runtime = onnxruntime.InferenceSession(graph)
    outputs = runtime.run(None, {runtime.get_inputs()[0].name: test_rows})
    found = np.array([row[max(row) if isinstance(row, dict) else -1] for row in outputs[-1]])
    # Only trees and imputers handle missing values. Other models have no meaningful score for such rows.
    takes_gaps = b"TreeEnsemble" in graph or b"Imputer" in graph
    scores[name] = np.where(is_complete | takes_gaps, found, np.nan)


def as_onnx(name, model, **options):
    """Records ONNX Runtime's scores and checks them against the training library on complete rows."""
    run(name, converted(model, **options))
    expected = predicted(model, test_rows[is_complete])
    np.testing.assert_allclose(scores[name][is_complete], expected, atol=1e-5, err_msg=name)


def build_graph(name, nodes, **constants):
    """Builds and scores a graph from x to y, to cover operators that the converters do not emit."""
    x = helper.make_tensor_value_info("x", TensorProto.FLOAT, [None, 4])
    y = helper.make_tensor_value_info("y", TensorProto.FLOAT, None)
    tensors = [numpy_helper.from_array(np.array(value, np.float32), key) for key, value in constants.items()]
    graph = helper.make_graph(nodes, "model", [x], [y], tensors)
    versions = [helper.make_opsetid("", 17), helper.make_opsetid("ai.onnx.ml", 3)]
    run(name, helper.make_model(graph, opset_imports=versions, ir_version=8).SerializeToString())


def scaled(model):
    return make_pipeline(StandardScaler(), model)


small = dict(n_estimators=5, max_depth=3, random_state=1)
boosted = dict(small, n_jobs=1)
classifier = xgboost.XGBClassifier(**boosted).fit(gaps, fraud)
regressor = xgboost.XGBRegressor(**boosted).fit(gaps, loss)
as_json("xgboost_classifier.json", classifier)
as_json("xgboost_regressor.json", regressor)
as_json("xgboost_pruned.json", xgboost.XGBClassifier(**boosted, tree_method="exact", gamma=25).fit(gaps, fraud))
stopped = xgboost.XGBClassifier(**boosted, early_stopping_rounds=2)
as_json("xgboost_stopped.json", stopped.fit(gaps, fraud, eval_set=[(gaps, 1 - fraud)], verbose=False))
for objective in ["logistic", "absoluteerror", "pseudohubererror"]:
    other = xgboost.XGBRegressor(n_estimators=2, max_depth=2, n_jobs=1, objective=f"reg:{objective}")
    as_json(f"xgboost_{objective}.json", other.fit(gaps, fraud if objective == "logistic" else loss))
named = xgboost.DMatrix(complete, fraud, feature_names=["cents", "earlier", "drift", "abroad"])
xgboost.train({"max_depth": 1}, named, 1).save_model(HERE / "xgboost_named.json")
as_onnx("xgboost_classifier.onnx", classifier)
as_onnx("xgboost_regressor.onnx", regressor)
as_onnx("lightgbm_classifier.onnx", lightgbm.LGBMClassifier(**boosted, verbose=-1).fit(gaps, fraud))
as_onnx("lightgbm_regressor.onnx", lightgbm.LGBMRegressor(**boosted, verbose=-1).fit(gaps, loss))
by_category = lightgbm.LGBMClassifier(**boosted, verbose=-1).fit(complete, fraud, categorical_feature=[1])
as_onnx("lightgbm_categories.onnx", by_category)
as_onnx("boosting_classifier.onnx", ensemble.GradientBoostingClassifier(**small).fit(complete, fraud))
as_onnx("boosting_scaled.onnx", scaled(ensemble.GradientBoostingRegressor(**small)).fit(complete, loss))
as_onnx("forest_classifier.onnx", ensemble.RandomForestClassifier(**small).fit(complete, fraud), zipmap=False)
as_onnx("forest_regressor.onnx", ensemble.RandomForestRegressor(**small).fit(complete, loss))
words = np.array(["fine", "fraud"])[fraud]
as_onnx("tree_words.onnx", tree.DecisionTreeClassifier(max_depth=3, random_state=1).fit(complete, words))
as_onnx("logistic.onnx", scaled(linear_model.LogisticRegression()).fit(complete, fraud))
as_onnx("linear.onnx", linear_model.LinearRegression().fit(complete, loss))
layers = dict(hidden_layer_sizes=(6, 3), random_state=1, learning_rate_init=0.02)
as_onnx("network_classifier.onnx", scaled(neural_network.MLPClassifier(**layers)).fit(complete, fraud))
as_onnx("network_regressor.onnx", scaled(neural_network.MLPRegressor(**layers, activation="tanh")).fit(complete, loss))
imputed = make_pipeline(impute.SimpleImputer(), StandardScaler(), linear_model.LogisticRegression())
as_onnx("logistic_imputed.onnx", imputed.fit(gaps, fraud))

node = helper.make_node
network = [
    node("Div", ["x", "units"], ["a"]),
    node("Gemm", ["a", "weights", "bias"], ["b"], transB=1),
    node("Normalizer", ["b"], ["c"], domain="ai.onnx.ml", norm="L1"),
    node("Mul", ["three", "c"], ["d"]),
    node("Softmax", ["d"], ["e"]),
    node(
        "LinearClassifier", ["e"], ["label", "y"], domain="ai.onnx.ml", classlabels_ints=[0, 1],
        coefficients=random.normal(size=6).tolist(), intercepts=[0.1, -0.2], post_transform="SOFTMAX",
    ),
]
weights = random.normal(size=(3, 4))
build_graph("operators.onnx", network, units=[9000, 6, 1, 1], weights=weights, bias=[1, 0, -1], three=3)
# One tree per comparison mode and missing-value direction. Each tree sets a different bit of the score.
modes = ["LT", "LEQ", "EQ", "NEQ", "GTE", "GT"] * 2
stumps = node(
    "TreeEnsembleRegressor", ["x"], ["y"], domain="ai.onnx.ml", n_targets=1,
    nodes_modes=[kind for mode in modes for kind in [f"BRANCH_{mode}", "LEAF", "LEAF"]],
    nodes_treeids=[index // 3 for index in range(36)], nodes_nodeids=[0, 1, 2] * 12,
    nodes_featureids=[1] * 36, nodes_values=[5.0] * 36, nodes_missing_value_tracks_true=[0] * 18 + [1] * 18,
    nodes_truenodeids=[1, 0, 0] * 12, nodes_falsenodeids=[2, 0, 0] * 12,
    target_treeids=[index // 2 for index in range(24)], target_nodeids=[1, 2] * 12, target_ids=[0] * 24,
    target_weights=[weight for bit in range(12) for weight in [2.0**bit, 0.0]],
)
build_graph("comparisons.onnx", [stumps])

(HERE / "refused_svm.onnx").write_bytes(converted(svm.SVR().fit(complete[:5], loss[:5])))


def listed(numbers):
    return [None if np.isnan(number) else float(str(np.float32(number))) for number in numbers]


libraries = [lightgbm, onnxmltools, onnxruntime, skl2onnx, sklearn, xgboost]
result = {
    "versions": {library.__name__: library.__version__ for library in libraries},
    "inputs": [listed(row) for row in test_rows],
    "scores": {name: listed(numbers) for name, numbers in scores.items()},
}
(HERE / "scores.json").write_text(json.dumps(result) + "\n")
