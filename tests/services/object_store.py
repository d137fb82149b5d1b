"""S3 as moto has it, with a bucket `copies`, behind a gate that a test can close.

It prints its port and a user's keys, which it checks signatures by, and serves until its input ends.
GET /_gate/open, /_gate/away (all is answered with 503) and /_gate/hold/N (the Nth change from now is carried
out, but neither it nor any later request is answered) set the gate; /_gate/holds says whether that has come.
"""

import hashlib
import io
import json
import logging
import os
import sys
import threading

# Listings have several pages, and all but the first four requests have to be signed.
os.environ.update(MOTO_S3_DEFAULT_MAX_KEYS="7", INITIAL_NO_AUTH_ACTION_COUNT="4", MOTO_EC2_LOAD_DEFAULT_AMIS="false")

import boto3
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

moto = DomainDispatcherApplication(create_backend_app)
# moto's objects are not made to be read and removed at once.
one_at_a_time = threading.Lock()
is_away, changes_left, opened = False, None, threading.Event()


def answer(start_response, status, text=""):
    start_response(status, [("Content-Length", str(len(text)))])
    return [text.encode()]


def control(words):
    global is_away, changes_left, opened
    if words[0] != "holds":
        is_away, changes_left = words[0] == "away", int(words[1]) if words[0] == "hold" else None
        opened.set()
        opened = threading.Event()
    return json.dumps(changes_left == 0)


def gate(environ, start_response):
    global changes_left
    body = environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
    environ["wsgi.input"] = io.BytesIO(body)
    with one_at_a_time:
        if environ["PATH_INFO"].startswith("/_gate/"):
            return answer(start_response, "200 OK", control(environ["PATH_INFO"].split("/")[2:]))
        if is_away:
            return answer(start_response, "503 Away", "<Error><Code>ServiceUnavailable</Code></Error>")
        # S3 compares them, moto does not.
        if environ.get("HTTP_X_AMZ_CONTENT_SHA256") not in (None, hashlib.sha256(body).hexdigest()):
            return answer(start_response, "400 Bad", "<Error><Code>XAmzContentSHA256Mismatch</Code></Error>")
        head, until = [], opened
        if changes_left != 0:
            content = list(moto(environ, lambda *arguments: head.extend(arguments)))
            if changes_left and environ["REQUEST_METHOD"] != "GET":
                changes_left -= 1
        if changes_left != 0:
            start_response(*head)
            return content
    until.wait()
    return answer(start_response, "503 Away")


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
