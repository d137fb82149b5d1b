"""Makes decisions with the client that openapi-python-client generated."""

import os
from pathlib import Path

from tollgate_client import AuthenticatedClient, Client, models
from tollgate_client.api.decisions import explain_decision
from tollgate_client.api.monitoring import get_status
from tollgate_client.api.packs import backtest_pack
from tollgate_client.api.policies import decide_bank_transfers, decide_payments_assess
from tollgate_client.api.procedures import call_cards_insert
from tollgate_client.api.sql import run_sql
from tollgate_client.types import File

url = os.environ["TOLLGATE_URL"]
client = AuthenticatedClient(url, token=os.environ["TOLLGATE_API_KEY"])

event = models.PaymentsAssessEvent(user_id="ann", merchant_id="m1", payment_method="card", transaction_amount=25)
event.device_info = models.PaymentsAssessEventDeviceInfo(device_id="d1", is_emulator=True)
decision = decide_payments_assess.sync(client=client, body=event, idempotency_key="order-1")
assert "emulator" in str(decision.reasons).lower() and decision.timestamp.year > 2000, decision
retry = decide_payments_assess.sync(client=client, body=event, idempotency_key="order-1", deadline_ms=600_000)
assert retry.request_id == decision.request_id, retry
assert explain_decision.sync(decision.request_id, client=client).action == decision.decision

event.transaction_amount = 0
assert decide_payments_assess.sync(client=client, body=event).error.parameter == "transaction_amount"
assert decide_payments_assess.sync(client=Client(url), body=event).error.code == "login_required"

with open(Path(__file__).parents[2] / "crates/registry/tests/messages/pacs.008.001.08.xml", "rb") as message:
    report = decide_bank_transfers.sync(client=client, body=File(message))
assert b"TxSts" in report.payload.read()

call_cards_insert.sync(client=client, body=models.CardsInsertCall(models.CardsInsertParameters(card_id=7)))
assert run_sql.sync(client=client, body=models.SqlRequest("SELECT card_id FROM cards")).results[0].rows == [[7]]
backtest = backtest_pack.sync_detailed("payments", client=client, body=models.BacktestRequest())
assert backtest.headers["content-type"] == "application/json" and backtest.parsed.policies, backtest
assert get_status.sync(client=client).service.is_ready
