"""A mock S3 server (moto) with a `copies` bucket, signature verification and fault injection.

It prints its port, access key ID and secret key, and serves until stdin closes. Control endpoints:

GET /_gate/open    Serves requests normally.
GET /_gate/away    Responds to every request with 503.
GET /_gate/hold/N  Applies the Nth write from now, but withholds its response and blocks later requests.
GET /_gate/holds   Returns whether that write has arrived.
"""

import hashlib
import io
import json
import logging
import os
import sys
import threading

# Force paginated listings, and require signatures after the four setup requests.
os.environ.update(MOTO_S3_DEFAULT_MAX_KEYS="7", INITIAL_NO_AUTH_ACTION_COUNT="4", MOTO_EC2_LOAD_DEFAULT_AMIS="false")

import boto3
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

moto = DomainDispatcherApplication(create_backend_app)
# moto does not support reading and deleting an object concurrently.
lock = threading.Lock()
is_unavailable, writes_left, opened = False, None, threading.Event()


def respond(start_response, status, text=""):
    start_response(status, [("Content-Length", str(len(text)))])
    return [text.encode()]


def control(segments):
    global is_unavailable, writes_left, opened
    if segments[0] != "holds":
        is_unavailable, writes_left = segments[0] == "away", int(segments[1]) if segments[0] == "hold" else None
        opened.set()
        opened = threading.Event()
    return json.dumps(writes_left == 0)


def gate(environ, start_response):
    global writes_left
    body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    environ["wsgi.input"] = io.BytesIO(body)
    with lock:
        if environ["PATH_INFO"].startswith("/_gate/"):
            return respond(start_response, "200 OK", control(environ["PATH_INFO"].split("/")[2:]))
        if is_unavailable:
            return respond(start_response, "503 Away", "<Error><Code>ServiceUnavailable</Code></Error>")
        # S3 verifies the payload hash, but moto does not.
        if environ.get("HTTP_X_AMZ_CONTENT_SHA256") not in (None, hashlib.sha256(body).hexdigest()):
            return respond(start_response, "400 Bad", "<Error><Code>XAmzContentSHA256Mismatch</Code></Error>")
        head, until = [], opened
        if writes_left != 0:
            content = list(moto(environ, lambda *arguments: head.extend(arguments)))
            if writes_left and environ["REQUEST_METHOD"] != "GET":
                writes_left -= 1
        if writes_left != 0:
            start_response(*head)
            return content
    until.wait()
    return respond(start_response, "503 Away")


logging.getLogger("werkzeug").setLevel(logging.ERROR)
server = make_server("127.0.0.1", 0, gate, threaded=True)
threading.Thread(target=server.serve_forever, daemon=True).start()
session, url = boto3.Session("none", "none", region_name="us-east-1"), f"http://127.0.0.1:{server.port}"
iam = session.client("iam", endpoint_url=url)
iam.create_user(UserName="gate")
actions = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject"]
policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": actions, "Resource": "*"}]}
iam.put_user_policy(UserName="gate", PolicyName="backups", PolicyDocument=json.dumps(policy))
keys = iam.create_access_key(UserName="gate")["AccessKey"]
session.client("s3", endpoint_url=url).create_bucket(Bucket="copies")
print(server.port, keys["AccessKeyId"], keys["SecretAccessKey"], flush=True)
sys.stdin.read()
