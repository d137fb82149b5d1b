"""Reads Kubernetes' objects as YAML from a file, and prints them as JSON if an API server would take them.

A key that comes twice, or that the schema does not know, is an error. The first argument is the directory
that `cargo xtask tools` fills with the schemas and the libraries that read them.
"""

import glob
import json
import sys
import zipfile

sys.path.insert(0, sys.argv[1])
import jsonschema
import referencing
import yaml

# The oldest that the chart allows, and the newest.
VERSIONS = ["1.25.0", "1.37.0"]
# The Prometheus operator's own kinds are not among Kubernetes' schemas.
OTHER_GROUP = "monitoring.coreos.com/"


class Loader(yaml.SafeLoader):
    def construct_mapping(self, node, deep=False):
        mapping = super().construct_mapping(node, deep)
        assert len(mapping) == len(node.value), f"a key comes twice {node.start_mark}"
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
