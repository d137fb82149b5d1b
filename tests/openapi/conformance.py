"""Validates openapi.json, and then validates real requests and responses against it."""

import base64
import hashlib
import json
import os
from pathlib import Path

import httpx
from jsonschema import Draft202012Validator
from openapi_spec_validator import validate

document = json.loads(Path("openapi.json").read_text())
validate(document)

credentials = ("admin", os.environ["TOLLGATE_PASSWORD"])
client = httpx.Client(base_url=os.environ["TOLLGATE_URL"], auth=credentials, timeout=120)
placeholders = {"pack": "wallet", "policy": "spends", "ledger": "heat", "holder": "w", "key": "w", "id": "s0"}
problems = []


def resolve(part):
    if "$ref" not in part:
        return part
    kind, name = part["$ref"].split("/")[2:]
    return document["components"][kind][name]


def forbid_undocumented_fields(part, is_flattened=False):
    if isinstance(part, list):
        for item in part:
            forbid_undocumented_fields(item, is_flattened)
    elif isinstance(part, dict):
        for key, value in part.items():
            forbid_undocumented_fields(value, key == "allOf" or key == "oneOf" and is_flattened)
        if "$ref" in part and not is_flattened and {"properties", "allOf"} & set(resolve(part)):
            part["unevaluatedProperties"] = False


def check(label, value, schema):
    validator = Draft202012Validator({**schema, "components": document["components"]})
    problems.extend(f"{label}: {error.json_path}: {error.message[-300:]}" for error in validator.iter_errors(value))


def send(method, path, body=None, status=200, query=None, **overrides):
    path = path if path.startswith("/") else f"/api/v1/{path}"
    operation, label = document["paths"][path][method], f"{method} {path}"
    response = client.request(method, path.format(**placeholders | overrides), json=body, params=query)
    if response.status_code != status:
        problems.append(f"{label}: status {response.status_code}: {response.text}")
        return None
    if body is not None and status == 200:
        check(f"{label} request", body, operation["requestBody"]["content"]["application/json"]["schema"])
    described = resolve(operation["responses"].get(str(status)) or operation["responses"]["default"])
    schema = described["content"][response.headers["content-type"]]["schema"]
    values = [json.loads(line) for line in response.text.splitlines() if line]
    for value in values:
        check(label, value, schema)
    return values[-1]


forbid_undocumented_fields(document)
PACK = "packs/{pack}"
POLICY, LEDGER = PACK + "/policies/{policy}", PACK + "/ledgers/{ledger}"

payment = {"user_id": "u", "merchant_id": "m", "payment_method": "card", "transaction_amount": "50000.5"}
decision = send("post", "risk/assess", payment | {"device_info": {"is_rooted": True}, "location_info": None})
send("get", "decisions/{id}", id=decision["request_id"])
send("post", "risk/assess", {}, status=422)
for number, cents in enumerate([60000, 60000, 60000, 1000]):
    send("post", "wallet/spends", {"wallet_id": "w", "spend_id": f"s{number}", "cents": cents, "device_id": "d"})

send("post", "procedures/CARDS.insert", {"parameters": {"card_id": 7, "name": None}})
send("post", "procedures/CARDS.select", {"parameters": [7]})
send("post", "procedures/{name}", {"parameters": [7]}, name="CARDS.select")
send("post", "sql", {"sql": "SELECT * FROM cards; UPDATE cards SET balance = 1"})
send("post", "sql", {"sql": "CREATE TABLE scratch (id INTEGER)"})
send("post", "sql", {"sql": "SELEC"}, status=422)
for method in ["tools/list", "unknown"]:
    send("post", "/mcp", {"jsonrpc": "2.0", "id": 1, "method": method})
for path in ["/api/1.0/", "/api/2.0/"]:
    send("get", path, query={"Procedure": "CARDS.select", "Parameters": "[7]"})

send("post", "lists/{name}", {"put": [{"entry": "d9", "reason": "test"}]}, name="crowded_devices")
send("get", "lists/{name}", name="crowded_devices")
send("delete", "lists/{name}", name="crowded_devices", status=409)
send("delete", LEDGER, status=409)
send("post", "tokens", {"numbers": ["4111111111111111"]})
send("post", LEDGER + "/{holder}/give", {"points": 5, "reason": "test"})
send("post", LEDGER + "/{holder}/appeal", {"reason": "test"})
send("post", POLICY + "/suppress", {"holder": "w", "lasts": "1d", "reason": "test"})
send("post", POLICY + "/labels", {"labels": [["s0", "fraud"], ["unknown", "fraud"]]})
send("post", POLICY + "/import", {"columns": ["wallet_id", "spend_id", "cents", "at"], "rows": [["w", "i", 1, None]]})
CSV = base64.b64encode(b"at,amount\n2026-01-01,5\n2026-01-02,\nshort").decode()
send("post", "csv/rows", {"data": CSV, "format": {"separator": "comma"}})
send("post", PACK + "/generate", {"data": CSV})
send("get", POLICY + "/links", query={"entity": "wallet", "key": "w", "via": "device"})
send("get", "entities/types")
for action, status in [("block", 200), ("allow", 409), ("reset", 200)]:
    send("post", f"entities/{action}", {"entities": [{"type": "user", "key": "u"}]}, status=status)
for path in ["entities", "entities/events", "entities/links"]:
    send("get", path, query={"type": "wallet", "key": "w"})
send("get", "decisions/groups", query={"by": "user_id", "where": "merchant_id!=null"})
send("get", "streams/{name}", name="wallet_alerts")
send("post", "roles/{name}", {"grants": ["SQLREAD"]}, name="readers")
send("post", "users/{name}", {"roles": ["readers"], "create": True}, name="bob")
for path in [
    *"health status exports streams admin/backup session users roles api-keys audit packs lists casework".split(),
    *"decisions decisions/summary decisions/totals decisions/{id} decisions/about/{key}".split(),
    *[LEDGER, LEDGER + "/{holder}", POLICY + "/suppressions", POLICY + "/reviews"],
    *["imports", "decisions/drift", POLICY + "/drift"],
]:
    send("get", path)
send("post", POLICY + "/reviews", {"id": "s3", "state": "claimed"})
send("post", LEDGER + "/{holder}/revoke", {"reason": "test"})
send("post", "webhooks", {"name": "app", "url": "http://127.0.0.1:1/"})
for action, body in [("", {"enabled": True}), ("/rotate-secret", {}), ("/test", None), ("/retry", None)]:
    send("post", "webhooks/{name}" + action, body, name="app")
for path in ["webhooks", "webhooks/{name}", "webhooks/{name}/messages"]:
    send("get", path, name="app")
send("delete", "webhooks/{name}", name="app")
send("delete", "users/{name}", name="bob")
send("delete", "roles/{name}", name="readers")

pulled = send("post", PACK + "/pull", {"bases": []})
files = {name: text.replace("50000", "70000") for name, text in pulled["files"].items() if ".test." not in name}
send("get", PACK + "/rulesets/{ruleset}", ruleset=pulled["ruleset"])
edit = {"type": "add_rule", "rule": {"name": "added", "when": "cnts > 1", "action": "BLOCK"}}
send("post", PACK + "/edit", {"policy": "spends", "edits": [edit]})
DRAFT = PACK + "/drafts/{name}"
draft = send("put", DRAFT, {"files": files, "base": 1}, name="a")
draft = send("post", DRAFT + "/rebase", {"revision": draft["revision"]}, name="a")
for path in [PACK + "/drafts", DRAFT]:
    send("get", path, name="a")
send("delete", DRAFT, query={"revision": draft["revision"]}, name="a")
for action in ["/check", "/diff", "/backtest", "/shadow", ""]:
    send("post", PACK + action, {"files": files})
for action in ["/report", "/rollback"]:
    send("post", PACK + action, {})
send("post", PACK + "/export", {"policy": "unknown"}, status=422)
send("get", PACK + "/history")
for method in ["get", "delete"]:
    send(method, PACK + "/pending")
send("post", POLICY + "/run", policy="nightly")
send("post", PACK + "/erase", {"entity": "wallet", "key": "w"})
MODEL, sha256 = "model-files/{sha256}", hashlib.sha256(b"abc").hexdigest()
send("post", MODEL, {"bytes": 3}, sha256=sha256)
send("post", MODEL + "/{chunk}", {"data": "YWJj"}, sha256=sha256, chunk=0)
send("get", MODEL + "/{chunk}", sha256=sha256, chunk=0)
send("get", "model-files")
send("delete", MODEL, sha256=sha256)
send("post", "admin/snapshot")
send("post", "admin/accept-clock")
send("post", "admin/promote")
send("get", "cluster", status=409)

assert not problems, "\n".join(problems)
