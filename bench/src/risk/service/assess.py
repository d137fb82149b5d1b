"""The reference risk assessment API in FastAPI. Redis stores velocity counters and the blacklist, and
PostgreSQL stores assessments. Like the published original, it updates the counters after responding."""

import os
import time
import uuid
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Any

import asyncpg
from fastapi import BackgroundTasks, FastAPI
from pydantic import BaseModel, Field
from redis.asyncio import BlockingConnectionPool, Redis

RISKY_COUNTRIES = {"XX", "YY"}
LEVELS = [(70, "HIGH", "REJECT"), (40, "MEDIUM", "REVIEW"), (20, "LOW", "APPROVE_WITH_MONITORING")]
DAY_S = 86400
HOUR_S = 3600
SCHEMA = """
CREATE TABLE IF NOT EXISTS risk_assessments (
  request_id     TEXT PRIMARY KEY,
  user_id        TEXT NOT NULL,
  merchant_id    TEXT NOT NULL,
  payment_method TEXT NOT NULL,
  amount         NUMERIC NOT NULL,
  risk_score     REAL NOT NULL,
  risk_level     TEXT NOT NULL,
  decision       TEXT NOT NULL,
  created_at     TIMESTAMPTZ NOT NULL
)"""
INSERT = "INSERT INTO risk_assessments VALUES ($1, $2, $3, $4, $5::float8, $6, $7, $8, $9)"


class Payment(BaseModel):
    user_id: str
    transaction_amount: float = Field(gt=0)
    merchant_id: str
    payment_method: str
    device_info: dict[str, Any] = {}
    location_info: dict[str, Any] | None = None
    additional_data: dict[str, Any] | None = None


class Assessment(BaseModel):
    request_id: str
    user_id: str
    risk_score: float
    risk_level: str
    decision: str
    reasons: list[str]
    recommendations: list[str]
    processing_time_ms: float
    timestamp: datetime


class Findings:
    """The accumulated score, reasons and recommendations for one payment."""

    def __init__(self):
        self.score, self.reasons, self.recommendations = 0, [], []

    def add(self, score: int, reason: str, recommendation: str):
        self.score += score
        self.reasons.append(reason)
        self.recommendations.append(recommendation)


@asynccontextmanager
async def connections(app: FastAPI):
    pool = BlockingConnectionPool.from_url(os.environ["REDIS_URL"], decode_responses=True, timeout=None)
    app.state.redis = Redis.from_pool(pool)
    async with asyncpg.create_pool(os.environ["POSTGRES_URL"]) as app.state.postgres:
        await app.state.postgres.execute(SCHEMA)
        yield
    await app.state.redis.aclose()


app = FastAPI(lifespan=connections)


def check_amount(payment: Payment, findings: Findings):
    if payment.transaction_amount > 50000:
        findings.add(30, "Very large amount", "Manual review")
    elif payment.transaction_amount > 10000:
        findings.add(15, "Large amount", "Stronger authentication")
    elif payment.transaction_amount > 1000:
        findings.score += 5


def counters(payment: Payment, now: datetime) -> tuple[str, str, str, str]:
    day, hour = f"{payment.user_id}:{now:%Y-%m-%d}", f"{payment.user_id}:{now:%Y-%m-%d:%H}"
    return f"{day}:count", f"{day}:amount", f"{hour}:count", f"{hour}:amount"


async def check_velocity(payment: Payment, now: datetime, findings: Findings):
    day_count, day_amount, hour_count, _ = counters(payment, now)
    values = await app.state.redis.mget(day_count, day_amount, hour_count)
    velocity = Findings()
    if int(values[0] or 0) >= 10:
        velocity.add(20, "Many payments today", "Limit the day's payments")
    if float(values[1] or 0) >= 100000:
        velocity.add(25, "A large sum today", "Freeze the account")
    if int(values[2] or 0) >= 5:
        velocity.add(15, "Many payments this hour", "Delay the payment")
    findings.score += min(velocity.score, 50)
    findings.reasons += velocity.reasons
    findings.recommendations += velocity.recommendations


async def check_blacklist(payment: Payment, findings: Findings):
    members = f"user:{payment.user_id}", f"merchant:{payment.merchant_id}"
    if any(await app.state.redis.smismember("blacklist", members)):
        findings.add(100, "User or merchant is on the blacklist", "Reject the payment")


def check_device(payment: Payment, findings: Findings):
    if not payment.device_info.get("device_id"):
        findings.add(10, "No device id", "Require device authentication")
    if payment.device_info.get("is_emulator"):
        findings.add(20, "The device is an emulator", "Reject the payment")
    if payment.device_info.get("is_rooted"):
        findings.add(15, "The device is rooted", "Stronger verification")


def check_location(payment: Payment, findings: Findings):
    if not payment.location_info:
        findings.add(5, "No location", "Obtain the location")
    elif payment.location_info.get("country") in RISKY_COUNTRIES:
        findings.add(25, "High-risk country", "Manual review")


async def record(payment: Payment, assessment: Assessment):
    day_count, day_amount, hour_count, hour_amount = counters(payment, assessment.timestamp)
    async with app.state.redis.pipeline(transaction=False) as pipeline:
        for count, amount, seconds in [(day_count, day_amount, DAY_S), (hour_count, hour_amount, HOUR_S)]:
            pipeline.incr(count).expire(count, seconds)
            pipeline.incrbyfloat(amount, payment.transaction_amount).expire(amount, seconds)
        await pipeline.execute()
    await app.state.postgres.execute(
        INSERT, assessment.request_id, payment.user_id, payment.merchant_id, payment.payment_method,
        payment.transaction_amount, assessment.risk_score, assessment.risk_level, assessment.decision,
        assessment.timestamp)


@app.post("/api/v1/risk/assess")
async def assess(payment: Payment, background: BackgroundTasks) -> Assessment:
    started, now, findings = time.perf_counter(), datetime.now(UTC), Findings()
    check_amount(payment, findings)
    await check_velocity(payment, now, findings)
    await check_blacklist(payment, findings)
    check_device(payment, findings)
    check_location(payment, findings)
    score = min(findings.score * 0.8, 100.0)
    level, decision = next(((l, d) for least, l, d in LEVELS if score >= least), ("MINIMAL", "APPROVE"))
    assessment = Assessment(
        request_id=uuid.uuid4().hex,
        user_id=payment.user_id,
        risk_score=score,
        risk_level=level,
        decision=decision,
        reasons=findings.reasons,
        recommendations=list(dict.fromkeys(findings.recommendations)),
        processing_time_ms=(time.perf_counter() - started) * 1000,
        timestamp=now,
    )
    background.add_task(record, payment, assessment)
    return assessment


@app.get("/api/v1/health")
async def health() -> dict[str, Any]:
    return {"status": "healthy", "timestamp": datetime.now(UTC)}
