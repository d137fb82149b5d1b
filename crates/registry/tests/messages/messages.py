"""Writes messages with pyiso8583 and sepaxml (`write`), and checks Tollgate's responses (`read`)."""

import datetime
import json
import sys
from pathlib import Path

import iso8583
from iso8583 import specs
from sepaxml import SepaTransfer

SPECS = {"iso8583": specs.default_ascii, "iso8583-binary": specs.default}
FIELDS = json.loads(Path("fields.json").read_text())


def write():
    for name, spec in SPECS.items():
        messages = [iso8583.encode({"t": mti, **fields}, spec)[0] for mti, fields in FIELDS.items()]
        Path(f"pyiso8583.{name}.hex").write_text("".join(message.hex() + "\n" for message in messages))
    for version, batch in [("03", True), ("09", False)]:
        debtor = {"name": "Ada", "IBAN": "DE89370400440532013000", "BIC": "COBADEFF", "currency": "EUR"}
        message = SepaTransfer({**debtor, "batch": batch}, schema=f"pain.001.001.{version}")
        for reference, cents in [("rent & heat", 600050), ("car", 400000)]:
            message.add_payment({
                "name": "Bo", "IBAN": "NL91ABNA0417164300", "BIC": "ABNANL2A", "amount": cents,
                "execution_date": datetime.date(2026, 3, 2), "description": "March", "endtoend_id": reference,
            })
        Path(f"pain.001.001.{version}.xml").write_bytes(message.export(validate=True) + b"\n")


def read():
    for name, spec in SPECS.items():
        responses = Path(f"pyiso8583.{name}.answer.hex").read_text().split()
        for line, (mti, sent), code in zip(responses, FIELDS.items(), ["43", "00", "00"], strict=True):
            response, _ = iso8583.decode(bytes.fromhex(line), spec)
            assert (int(response["t"]), response["39"]) == (int(mti) + 10, code), response
            assert all(response.get(n) == sent.get(n) for n in "2 3 4 7 11 32 37 41 49 90".split()), response
            assert not {"14", "35", "52"} & response.keys(), response
            print(name, response["t"], code)


{"write": write, "read": read}[sys.argv[1]]()
