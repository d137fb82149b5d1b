"""A mock trace collector that validates requests against the official OTLP definitions.

It prints its port and serves until stdin closes. GET / returns the received spans as a flat list.
"""

import base64
import json
import sys
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from google.protobuf import json_format
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import ExportTraceServiceRequest

spans = []


def ids_in_base64(members):
    """Converts IDs from OTLP's hexadecimal encoding to the base64 that Protobuf's JSON parser expects."""
    for key in {"traceId", "spanId", "parentSpanId"} & members.keys():
        members[key] = base64.b64encode(bytes.fromhex(members[key])).decode()
    return members


def to_dict(attributes):
    return {pair.key: getattr(pair.value, pair.value.WhichOneof("value")) for pair in attributes}


class Collector(BaseHTTPRequestHandler):
    def do_POST(self):
        assert (self.path, self.headers["Content-Type"]) == ("/v1/traces", "application/json")
        assert self.headers["X-Key"] == "not%20decoded"
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])), object_hook=ids_in_base64)
        for resource in json_format.ParseDict(body, ExportTraceServiceRequest()).resource_spans:
            for span in (span for scope in resource.scope_spans for span in scope.spans):
                assert (len(span.trace_id), len(span.span_id)) == (16, 8)
                assert 1.6e18 < span.start_time_unix_nano <= span.end_time_unix_nano
                spans.append({
                    "trace": span.trace_id.hex(),
                    "parent": span.parent_span_id.hex(),
                    "name": span.name,
                    "kind": span.SpanKind.Name(span.kind),
                    "status": span.status.StatusCode.Name(span.status.code),
                    "service": to_dict(resource.resource.attributes)["service.name"],
                    "attributes": to_dict(span.attributes),
                })
        self.respond({})

    def do_GET(self):
        self.respond(spans)

    def respond(self, value):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(json.dumps(value).encode())

    def log_message(self, *_):
        pass


server = HTTPServer(("127.0.0.1", 0), Collector)
threading.Thread(target=server.serve_forever, daemon=True).start()
print(server.server_port, flush=True)
sys.stdin.read()
