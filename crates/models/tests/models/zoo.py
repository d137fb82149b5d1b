"""Trains ordinary models of many kinds, and writes each with a samples file of its library's predictions.

    pip install pandas xgboost lightgbm catboost scikit-learn skl2onnx onnxmltools ../../../../python
    python zoo.py                      # the small fixtures in zoo/
    python zoo.py DIRECTORY [PATTERN]  # all models, at the libraries' default sizes

`cargo xtask nightly` checks all models. Keep the fixtures of older library versions when you add some.

The payments are synthetic. A classifier's score is the probability of its last class. Models named inexact_*
differ from their library in ONNX Runtime too, because of the converter.
"""

import json
import re
import sys
from pathlib import Path

import catboost
import lightgbm
import numpy as np
import onnxmltools
import pandas as pd
import skl2onnx
import tollgate
import xgboost
from onnxmltools.convert.common.data_types import FloatTensorType
from sklearn import calibration, decomposition, discriminant_analysis, ensemble, feature_selection, impute
from sklearn import linear_model, naive_bayes, neural_network, preprocessing, svm, tree
from sklearn.compose import make_column_transformer
from sklearn.pipeline import make_pipeline

IS_FULL = len(sys.argv) > 1
OUTPUT = Path(sys.argv[1]) if IS_FULL else Path(__file__).parent / "zoo"
PATTERN = sys.argv[2] if len(sys.argv) > 2 else ""
OUTPUT.mkdir(exist_ok=True)
random = np.random.default_rng(8)
np.random.seed(8)
COUNTRIES = ["DE", "FR", "GB", "NG", "US", "BR", "JP"]
NUMBERS = ["amount", "earlier", "drift", "abroad"]


def payments(count, countries, merchants):
    return pd.DataFrame({
        "amount": random.lognormal(3, 1, count).round(2),
        "earlier": random.integers(0, 8, count),
        "drift": random.normal(0, 1, count).round(3),
        "abroad": random.integers(0, 2, count),
        "country": random.choice(countries, count),
        "merchant": random.integers(0, merchants, count) * 7,
    })


train = payments(1500, COUNTRIES, 9)
known = payments(300 if IS_FULL else 24, COUNTRIES, 9)
unseen = payments(len(known), COUNTRIES + ["XX", "YY"], 11)
loss = train[NUMBERS] @ [0.02, -0.3, 0.8, 1.2] - 2 + random.normal(0, 0.7, len(train))
loss += 2 * train.country.isin(["NG", "FR", "US"]) + 2 * (train.merchant % 3 == 1)
fraud, grades, positive = (loss > 0).astype(int), np.digitize(loss, [-1, 1]), loss.abs() + 0.1


def with_gaps(rows, columns):
    return rows.assign(**{name: rows[name].mask(random.random(len(rows)) < 0.15) for name in columns})


# Each data set is a pair of training rows and sample rows.
doubles = [rows[NUMBERS].astype("float64") for rows in (train, known)]
floats = [rows.astype("float32") for rows in doubles]
gaps = [with_gaps(rows, NUMBERS) for rows in doubles]
float_gaps = [rows.astype("float32") for rows in gaps]
codes = [with_gaps(rows.drop(columns="country"), ["merchant"]).astype("float32") for rows in (train, unseen)]
categories = [
    with_gaps(rows.astype({"country": "category", "merchant": "category"}), ["drift", "country", "merchant"])
    for rows in (train, unseen)
]
names = [rows.assign(country=rows.country.replace({"DE": "Zürich", "NG": "東京"})) for rows in (train, known)]
names = [rows.astype({"country": pd.CategoricalDtype(sorted(set(names[0].country)))}) for rows in names]
mixed = [with_gaps(rows, ["drift"]).astype({"amount": "float32", "drift": "float32"}) for rows in (train, unseen)]


def save(model, path, rows):
    if isinstance(model, catboost.CatBoost):
        return model.save_model(str(path), format="onnx")
    if path.suffix != ".onnx":
        return getattr(model, "booster_", model).save_model(path)
    types = [("input", FloatTensorType([None, rows.shape[1]]))]
    if isinstance(model, xgboost.XGBModel):
        graph = onnxmltools.convert_xgboost(model, initial_types=types)
    elif isinstance(model, lightgbm.LGBMModel):
        graph = onnxmltools.convert_lightgbm(model, initial_types=types)
    else:
        opset = skl2onnx.get_latest_tested_opset_version() if IS_FULL else 17
        graph = skl2onnx.to_onnx(model, rows[:1], target_opset={"": opset, "ai.onnx.ml": 3})
    path.write_bytes(graph.SerializeToString())


def add(file, model, data=floats, target=fraud, fixture=False, explain=False, **options):
    if not (IS_FULL or fixture) or not re.search(PATTERN, file):
        return
    path, is_matrix = OUTPUT / file, file.endswith(".onnx") and "country" not in data[0]
    rows, samples = [part.to_numpy() if is_matrix else part for part in data]
    is_xgboost = isinstance(model, xgboost.XGBModel)
    if is_xgboost and data is categories:
        # XGBoost raises an error for an unseen category. Tollgate treats it as missing.
        coded = ["country", "merchant"]
        samples = samples.assign(**{n: samples[n].cat.set_categories(rows[n].cat.categories) for n in coded})
    save(model.fit(rows, target, **options), path, rows)
    if hasattr(model, "predict_proba"):
        scores = model.predict_proba(samples)[:, -1]
    else:
        scores = getattr(model, "decision_function", model.predict)(samples)
    data[1].assign(score=scores).to_csv(path.with_suffix(".samples.csv"), index=False)
    if explain:
        if is_xgboost:
            matrix = xgboost.DMatrix(samples, enable_categorical=True)
            values = model.get_booster().predict(matrix, pred_contribs=True)
        else:
            values = model.predict(samples, pred_contrib=True)
        path.with_suffix(".shap").write_text(json.dumps(values[:20, :-1].astype(float).round(6).tolist()) + "\n")


count = {} if IS_FULL else dict(n_estimators=3)
size = {} if IS_FULL else dict(count, max_depth=3)
few = dict(size, n_estimators=20 if IS_FULL else 2)
both = dict(fixture=True, explain=True)

Classifier, Regressor = xgboost.XGBClassifier, xgboost.XGBRegressor
add("xgb.json", Classifier(**size), gaps, explain=True)
add("xgb_categories.json", Classifier(**size, enable_categorical=True), categories, **both)
add("xgb_binary.ubj", Classifier(**few, enable_categorical=True, max_cat_to_onehot=20), categories, **both)
add("xgb_codes.json", Classifier(**few, enable_categorical=True, feature_types=list("qqqqc")), codes)
add("xgb_dart.json", Classifier(**few, booster="dart", rate_drop=0.3, one_drop=1), gaps, fixture=True)
add("xgb_dropout.json", Classifier(**few, rate_drop=0.3, one_drop=1), gaps, fixture=True)
add("xgb_unicode.json", Classifier(**size, enable_categorical=True), names, fixture=True)
add("xgb_unicode_binary.ubj", Classifier(**few, enable_categorical=True), names, fixture=True)
add("xgb_forest.json", xgboost.XGBRFClassifier(**size), gaps, explain=True)
add("xgb_classes.json", Classifier(**few), gaps, grades, fixture=True)
add("xgb_missing_zero.json", Classifier(**size, missing=0), doubles, fixture=True)
add("xgb_linear.json", Classifier(booster="gblinear"), gaps, fixture=True)
add("xgb_quantile.json", Regressor(**few, objective="reg:quantileerror", quantile_alpha=0.9), gaps, loss)
add("xgb_rank.json", xgboost.XGBRanker(**few), gaps, qid=np.arange(len(train)) // 10)
for name in ["count:poisson", "reg:gamma", "reg:tweedie", "reg:squaredlogerror", "survival:cox"]:
    add(f"xgb_{name.split(':')[1]}.json", Regressor(**few, objective=name), gaps, positive, "gamma" in name)
for name in ["logitraw", "hinge"]:
    add(f"xgb_{name}.json", Regressor(**few, objective=f"binary:{name}"), gaps)
add("xgb_converted.onnx", Classifier(**size), float_gaps)
add("xgb_converted_classes.onnx", Classifier(**few), float_gaps, grades)

Classifier, Regressor, quiet = lightgbm.LGBMClassifier, lightgbm.LGBMRegressor, dict(few, verbose=-1)
add("lgb.txt", Classifier(**size, verbose=-1), gaps, explain=True)
add("lgb_new_gaps.txt", Classifier(**quiet, sigmoid=0.7), [doubles[0], gaps[1]], fixture=True)
add("lgb_categories.txt", Classifier(**size, verbose=-1), categories, **both)
add("lgb_codes.txt", Classifier(**quiet), codes, categorical_feature=[4])
add("lgb_zero.txt", Classifier(**quiet, zero_as_missing=True), gaps, **both)
add("lgb_doubles.txt", Classifier(**quiet), [rows + 1e9 for rows in doubles], fixture=True)
add("lgb_dart.txt", Classifier(**quiet, boosting_type="dart"), gaps)
add("lgb_forest.txt", Classifier(**quiet, boosting_type="rf", subsample=0.6, subsample_freq=1), fixture=True)
add("lgb_classes.txt", Classifier(**quiet), gaps, grades)
add("lgb_ova.txt", Classifier(**quiet, objective="multiclassova"), gaps, grades)
add("lgb_sqrt.txt", Regressor(**quiet, reg_sqrt=True), gaps, loss)
for name in ["regression", "tweedie", "quantile", "cross_entropy"]:
    add(f"lgb_{name}.txt", Regressor(**quiet, objective=name), gaps, positive / positive.max())
add("inexact_lgb_converted.onnx", Classifier(**size, verbose=-1), float_gaps)
add("lgb_converted_codes.onnx", Classifier(**quiet), codes, categorical_feature=[4])

quiet = dict(verbose=0, thread_count=1, allow_writing_files=False)
add("catboost.onnx", catboost.CatBoostClassifier(**size, **quiet), float_gaps, fixture=True)
add("catboost_regressor.onnx", catboost.CatBoostRegressor(**few, **quiet), float_gaps, loss)
add("catboost_classes.onnx", catboost.CatBoostClassifier(**few, **quiet), floats, grades)

Logistic, Forest = linear_model.LogisticRegression, ensemble.RandomForestClassifier
Scaler = preprocessing.StandardScaler
add("forest.onnx", Forest(**size))
add("forest_classes.onnx", Forest(**few), floats, grades, fixture=True)
add("forest_doubles.onnx", ensemble.RandomForestRegressor(**few), doubles, loss)
add("extra_trees.onnx", ensemble.ExtraTreesClassifier(**size))
add("tree.onnx", tree.DecisionTreeClassifier())
add("boosting.onnx", ensemble.GradientBoostingClassifier(**size))
add("histogram.onnx", ensemble.HistGradientBoostingClassifier(), float_gaps)
add("adaboost.onnx", ensemble.AdaBoostClassifier(**count), fixture=True)
add("adaboost_regressor.onnx", ensemble.AdaBoostRegressor(**count), floats, loss, fixture=True)
add("isolation.onnx", ensemble.IsolationForest(**count, max_samples="auto" if IS_FULL else 16), fixture=True)
add("inexact_calibrated.onnx", calibration.CalibratedClassifierCV(Forest(**few), cv=2))
add("calibrated_isotonic.onnx", calibration.CalibratedClassifierCV(Forest(**few), cv=2, method="isotonic"))
add("calibrated_svm.onnx", calibration.CalibratedClassifierCV(svm.LinearSVC()))
members = [("a", Logistic()), ("b", Forest(**few)), ("c", naive_bayes.GaussianNB())]
add("voting.onnx", ensemble.VotingClassifier(members, voting="soft", flatten_transform=False))
add("stacking.onnx", ensemble.StackingClassifier(members, cv=2), fixture=True)
add("bagging.onnx", ensemble.BaggingClassifier())
add("logistic.onnx", Logistic())
add("logistic_doubles.onnx", make_pipeline(Scaler(), Logistic()), doubles, fixture=True)
add("logistic_classes.onnx", Logistic(), floats, grades)
add("sgd.onnx", make_pipeline(Scaler(), linear_model.SGDClassifier(loss="log_loss")))
add("sgd_huber.onnx", make_pipeline(Scaler(), linear_model.SGDClassifier(loss="modified_huber")), fixture=True)
add("ridge.onnx", linear_model.Ridge(), floats, loss)
add("poisson.onnx", linear_model.PoissonRegressor(), floats, positive)
add("discriminant.onnx", discriminant_analysis.LinearDiscriminantAnalysis())
add("bayes.onnx", naive_bayes.GaussianNB())
add("bayes_bernoulli.onnx", naive_bayes.BernoulliNB(), fixture=True)
add("bayes_multinomial.onnx", make_pipeline(preprocessing.MinMaxScaler(clip=True), naive_bayes.MultinomialNB()))
counts = [rows[["earlier", "abroad"]] for rows in (train, known)]
add("bayes_categorical.onnx", naive_bayes.CategoricalNB(), counts, fixture=True)
add("network.onnx", make_pipeline(Scaler(), neural_network.MLPClassifier(max_iter=30)))
for name, step in {
    "pca": decomposition.PCA(3, whiten=True),
    "robust": preprocessing.RobustScaler(),
    "normalizer": preprocessing.Normalizer(),
    "polynomial": preprocessing.PolynomialFeatures(),
    "power": preprocessing.PowerTransformer(),
    "bins": preprocessing.KBinsDiscretizer(encode="onehot-dense"),
    "binarizer": preprocessing.Binarizer(),
    "selection": feature_selection.SelectKBest(k=2),
}.items():
    steps = make_pipeline(impute.SimpleImputer(), step, Logistic())
    add(f"pipeline_{name}.onnx", steps, float_gaps, fixture=name in ["polynomial", "bins", "power"])


def columns(encoder, model):
    numbers = make_pipeline(impute.SimpleImputer(), Scaler())
    parts = [(numbers, ["amount", "drift"]), (encoder, ["country"]), (encoder, ["merchant"])]
    return make_pipeline(make_column_transformer(*parts, (Scaler(), ["earlier"]), sparse_threshold=0), model)


one_hot = preprocessing.OneHotEncoder(handle_unknown="ignore")
ordinal = preprocessing.OrdinalEncoder(handle_unknown="use_encoded_value", unknown_value=-1)
add("columns_one_hot.onnx", columns(one_hot, ensemble.GradientBoostingClassifier(**size)), mixed, fixture=True)
add("columns_ordinal.onnx", columns(ordinal, Logistic()), mixed, fixture=True)
add("columns_target.onnx", columns(preprocessing.TargetEncoder(), Logistic()), mixed)
strict = preprocessing.OneHotEncoder(drop="first")
add("columns_doubles.onnx", columns(strict, Logistic()), [train, known], fixture=True)
filled = make_pipeline(impute.SimpleImputer(missing_values="", strategy="most_frequent"), one_hot)
filled = make_column_transformer((filled, ["country"]), ("passthrough", ["amount"]))
blanks = [rows.replace({"country": {"GB": ""}}) for rows in mixed]
add("columns_imputed.onnx", make_pipeline(filled, Logistic()), blanks, fixture=True)

# Histogram boosting compares doubles, and its thresholds can equal values of the training rows.
for name, model, rows, target in [
    ("saved_histogram", ensemble.HistGradientBoostingClassifier(max_iter=100 if IS_FULL else 2), gaps[0] + 1e7, fraud),
    ("saved_histogram_scaled", make_pipeline(Scaler(), ensemble.HistGradientBoostingRegressor()), doubles[0], loss),
    ("saved_forest", Forest(**few), gaps[0], fraud),
]:
    if (IS_FULL or name == "saved_histogram") and re.search(PATTERN, name):
        tollgate.save_model(model.fit(rows, target), OUTPUT / f"{name}.onnx", rows)
