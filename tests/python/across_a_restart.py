"""Tests that VoltClient reconnects after a server crash and that acknowledged writes survive.

Usage: across_a_restart.py PORT"""

import sys
import time

from voltclient import VoltClient, VoltClientError, VoltType

from checks import SUCCESS, equal, scalar, true

client = VoltClient(hosts=["127.0.0.1"], port=int(sys.argv[1]), reconnect_interval=0.1, initial_backoff=0.1,
                    max_backoff=0.5)


def request_action(action):
    """Asks the Rust test to kill or start the server, and waits for its confirmation on stdin."""
    print(action, flush=True)
    sys.stdin.readline()


def insert(train):
    return client.call("TRAINS.insert", [VoltType.SMALLINT, VoltType.STRING], [train, f"train {train}"], timeout=30)


def trains():
    return scalar(client.call("@AdHoc", [VoltType.STRING], ["SELECT COUNT(*) FROM trains"], timeout=30))


for number in range(1, 101):
    equal(insert(number).status, SUCCESS, "insert")
request_action("kill it")
try:
    insert(101)
    true(False, "calls must fail while the server is down")
except VoltClientError:
    pass
request_action("start it")
deadline = time.monotonic() + 60
while True:
    try:
        found = trains()
        break
    except VoltClientError:
        true(time.monotonic() < deadline, "the client did not reconnect")
        time.sleep(0.05)
equal(found, 100, "rows after the restart")
equal(insert(101).status, SUCCESS, "insert")
equal(len(client.topology.partitions) > 1, True, "the topology is known again")
client.close()
print("done", flush=True)
