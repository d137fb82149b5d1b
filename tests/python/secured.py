"""VoltDB's Python module, as it comes from PyPI, logs in over TLS. usage: secured.py PORT AUTHORITY PASSWORD"""

import sys

from voltdbclient import FastSerializer, VoltProcedure

from checks import UNEXPECTED_FAILURE, equal, succeeded, true

port, authority, password = int(sys.argv[1]), sys.argv[2], sys.argv[3]


def connect(password):
    return FastSerializer(
        "127.0.0.1", port, usessl=True, ssl_config_file=authority, username="gate", password=password
    )


connection = connect(password)
succeeded(VoltProcedure(connection, "STATIONS.select", [FastSerializer.VOLTTYPE_SMALLINT]).call([4]))
denial = VoltProcedure(connection, "STATIONS.delete", [FastSerializer.VOLTTYPE_SMALLINT]).call([4])
equal(denial.status, UNEXPECTED_FAILURE, "the status of a call that is not allowed")
true("may not call STATIONS.delete" in denial.statusString, denial.statusString)
try:
    connect("wrong")
except RuntimeError as refusal:
    true("uthentication" in str(refusal), str(refusal))
    print("done")
