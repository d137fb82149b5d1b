"""Reads and writes files with pyarrow, for tests/compat/lake.

read LOCATION...  Prints the types and rows of each Parquet file, directory or s3:// URL as a JSON line.
                  Files that end in .arrow are read as Arrow IPC streams.
write DIRECTORY   Writes the same rows in several encodings, plus unusual and corrupt files.
"""

import datetime
import decimal
import json
import sys

import pyarrow
import pyarrow.dataset
import pyarrow.ipc
import pyarrow.parquet


def read(location):
    if location.endswith(".arrow"):
        table = pyarrow.ipc.open_stream(location).read_all()
    else:
        table = pyarrow.dataset.dataset(location, partitioning="hive").to_table()
    table.validate(full=True)
    types = {field.name: str(field.type) for field in table.schema}
    # Read timestamps as integers, because converting to datetime requires a time zone database.
    plain = [(name, pyarrow.int64() if "timestamp" in types[name] else table[name].type) for name in types]
    rows = table.cast(pyarrow.schema(plain)).to_pylist()
    text = lambda value: value.hex() if isinstance(value, bytes) else str(value)
    print(json.dumps({"types": types, "rows": rows}, default=text))


def write(directory):
    timestamp = datetime.datetime(2026, 3, 1, 12, 0, 0, 5)
    columns = {
        "Words": pyarrow.array(["", None, "x"]),
        "id": pyarrow.array([1, 2, 2**32 - 1], pyarrow.uint32()),
        "tiny": pyarrow.array([True, None, False]),
        "exact": pyarrow.array([decimal.Decimal("-1.25"), None, None], pyarrow.decimal128(9, 2)),
        "moment": pyarrow.array([timestamp, None, None], pyarrow.timestamp("ns")),
    }
    encodings = {
        "snappy": {},
        "zstd": {"store_decimal_as_integer": True, "data_page_version": "2.0"},
        "gzip": {"use_deprecated_int96_timestamps": True, "row_group_size": 1},
        "lz4": {"use_dictionary": False, "column_encoding": {"Words": "DELTA_BYTE_ARRAY"}},
        "brotli": {"data_page_version": "2.0", "write_page_checksum": True, "write_page_index": True},
    }
    for codec, options in encodings.items():
        path = f"{directory}/{codec}.parquet"
        pyarrow.parquet.write_table(pyarrow.table(columns), path, compression=codec, **options)
    uuids = pyarrow.array([bytes(range(16))], pyarrow.uuid())
    special = pyarrow.table({"id": [1], "words": uuids, "moment": [datetime.datetime(9999, 12, 31)]})
    pyarrow.parquet.write_table(special, f"{directory}/special.parquet", use_deprecated_int96_timestamps=True)
    pyarrow.parquet.write_table(pyarrow.table({"id": [[1]]}), f"{directory}/nested.parquet")
    with open(f"{directory}/corrupt.parquet", "w+b") as file:
        pyarrow.parquet.write_table(pyarrow.table({"id": [123456]}), file, compression="none", write_page_checksum=True)
        file.seek(0)
        file.seek(file.read().index((123456).to_bytes(3, "little")))
        file.write(b"\x41")


for argument in sys.argv[2:]:
    {"read": read, "write": write}[sys.argv[1]](argument)
