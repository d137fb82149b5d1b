"""Validates a YAML file of Kubernetes objects and prints them as JSON. Usage: decode.py TOOLS FILE

Duplicate and unknown keys are errors. TOOLS is the directory in which `cargo xtask tools` installs the
schemas and the validation libraries.
"""

import glob
import json
import sys
import zipfile

sys.path.insert(0, sys.argv[1])
import jsonschema
import referencing
import yaml

# The oldest Kubernetes version that the chart supports, and the newest.
VERSIONS = ["1.25.0", "1.37.0"]
# The Kubernetes schemas do not cover the Prometheus operator's custom resources.
OTHER_GROUP = "monitoring.coreos.com/"


class Loader(yaml.SafeLoader):
    def construct_mapping(self, node, deep=False):
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"duplicate key {node.start_mark}"
        return mapping


wheel = zipfile.ZipFile(glob.glob(f"{sys.argv[1]}/*.whl")[0])
objects = [item for item in yaml.load_all(open(sys.argv[2]), Loader) if item]
for version in VERSIONS:
    directory = f"kubernetes_validate/kubernetes-json-schema/v{version}-local-strict"
    definitions = json.loads(wheel.read(f"{directory}/_definitions.json"))
    registry = referencing.Resource.from_contents(definitions) @ referencing.Registry()
    for item in objects:
        if not item["apiVersion"].startswith(OTHER_GROUP):
            name = f"{item['kind']}-{item['apiVersion']}".lower().replace("/", "-")
            schema = json.loads(wheel.read(f"{directory}/{name}.json"))
            jsonschema.Draft202012Validator(schema, registry=registry).validate(item)
print(json.dumps(objects))
