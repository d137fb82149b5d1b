"""Tests logging in over TLS with VoltDB's Python client. Usage: secured.py PORT CA_FILE PASSWORD"""

import sys

from voltdbclient import FastSerializer, VoltProcedure

from checks import UNEXPECTED_FAILURE, equal, succeeded, true

port, ca_file, password = int(sys.argv[1]), sys.argv[2], sys.argv[3]


def connect(password):
    return FastSerializer(
        "127.0.0.1", port, usessl=True, ssl_config_file=ca_file, username="gate", password=password
    )


connection = connect(password)
succeeded(VoltProcedure(connection, "STATIONS.select", [FastSerializer.VOLTTYPE_SMALLINT]).call([4]))
denial = VoltProcedure(connection, "STATIONS.delete", [FastSerializer.VOLTTYPE_SMALLINT]).call([4])
equal(denial.status, UNEXPECTED_FAILURE, "status of an unauthorized call")
true("may not call STATIONS.delete" in denial.statusString, denial.statusString)
try:
    connect("wrong")
except RuntimeError as error:
    true("uthentication" in str(error), str(error))
    print("done")
