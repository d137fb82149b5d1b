// Generates payment decisions for the mock server. Each payment is derived from its sequence number, so
// nothing is stored and every run sees the same data.

const PER_SECOND = 120;
const USERS = 99_991;
const SPREAD = 31;
const HISTORY = 12;

/** Maximum number of payments scanned for a filter. */
const SCAN_MAX = 5000;

/** The server's start time (Unix ms), and the number of decisions made before it. */
const START_MS = Date.parse("2026-12-22T02:42:50Z");
const BEFORE = 5_000_000;

const POLICY = {
  policy: "assess",
  procedure: "AssessPayment",
  pack: "payments",
  ruleset: "9f2c41d0b7e6a513",
};

const TODAY = 'user.payments.this("day").size()';
const THIS_HOUR = 'user.payments.this("hour").size()';

const is = (name, test, text) => ({
  text,
  names: [name],
  holds: (values) => values[name] != null && test(values[name]),
});

/** Mock rules. `baseline` is the hit rate before the server started, and `now` is the hit rate since. */
const RULES = [
  {
    name: "amount",
    points: 30,
    reason: "Very large amount",
    advise: "Manual review",
    baseline: 0.021,
    now: 0.02,
    parts: [is("amount", (v) => Number(v) > 50_000, "amount > 50000")],
  },
  {
    name: "day_count",
    points: 20,
    reason: "Many payments today",
    advise: "Limit the day's payments",
    baseline: 0,
    now: 0,
    parts: [is(TODAY, (v) => v >= 10, `${TODAY} >= 10`)],
  },
  {
    name: "hour_count",
    points: 15,
    reason: "Many payments this hour",
    advise: "Delay the payment",
    baseline: 0.004,
    now: 0.004,
    parts: [is(THIS_HOUR, (v) => v >= 5, `${THIS_HOUR} >= 5`)],
  },
  {
    name: "blacklist",
    points: 100,
    reason: "User or merchant is on the blacklist",
    advise: "Reject the payment",
    baseline: 0.005,
    now: 0.005,
    when: "user_id in lists.blocked_users || merchant_id in lists.blocked_merchants",
    parts: [
      is("user_id", (v) => v === "u666", "user_id in lists.blocked_users"),
      is("merchant_id", (v) => v === "m13", "merchant_id in lists.blocked_merchants"),
    ],
  },
  {
    name: "no_device",
    points: 10,
    reason: "No device id",
    advise: "Require device authentication",
    baseline: 0.03,
    now: 0.031,
    when: "!given(device_id)",
    parts: [
      { text: "!given(device_id)", names: ["device_id"], holds: (values) => values.device_id === null },
    ],
  },
  {
    name: "emulator",
    points: 20,
    reason: "The device is an emulator",
    advise: "Reject the payment",
    baseline: 0.02,
    now: 0.021,
    parts: [is("emulator", (v) => v === 1, "emulator == 1")],
  },
  {
    name: "rooted",
    points: 15,
    reason: "The device is rooted",
    advise: "Stronger verification",
    baseline: 0.021,
    now: 0.02,
    parts: [is("rooted", (v) => v === 1, "rooted == 1")],
  },
  {
    name: "risky_country",
    points: 25,
    reason: "High-risk country",
    advise: "Manual review",
    baseline: 0.007,
    now: 0.022,
    when: "located == 1 && country in lists.risky_countries",
    parts: [
      is("located", (v) => v === 1, "located == 1"),
      is("country", (v) => ["XX", "YY"].includes(v), "country in lists.risky_countries"),
    ],
  },
];

const LEVELS = [
  [70, "HIGH", "REJECT", "reject"],
  [40, "MEDIUM", "REVIEW", "review"],
  [20, "LOW", "APPROVE_WITH_MONITORING", "accept"],
  [0, "MINIMAL", "APPROVE", "accept"],
];

/** Returns the number of decisions made by time `ms`. The rate oscillates by a third every few minutes. */
function total(ms) {
  const seconds = (ms - START_MS) / 1000;
  return BEFORE + Math.floor(PER_SECOND * (seconds + 10 * Math.sin(seconds / 30)));
}

/** Returns the time (Unix ms) of the decision with this sequence number. */
function timestampOf(number) {
  let [low, high] = [START_MS - 86_400_000, START_MS + 86_400_000];
  while (high - low > 1) {
    const middle = Math.floor((low + high) / 2);
    if (total(middle) < number) low = middle;
    else high = middle;
  }
  return high;
}

/** Hashes `number` to a pseudorandom integer less than `below`. */
function hash(number, below) {
  let mixed = Math.imul(number ^ (number >>> 15), 0x2c1b3c6d);
  mixed = Math.imul(mixed ^ (mixed >>> 12), 0x297a2d39);
  return ((mixed ^ (mixed >>> 15)) >>> 0) % below;
}

/** Returns whether a payment is certain to be accepted, which lets scans skip the cost of evaluating it. */
const isOrdinary = (number) => hash(number, 1000) >= 45 && hash(number, 1000) < 995;

function valuesOf(number) {
  const kind = hash(number, 1000);
  const isRisky = kind < 20;
  const isWorst = kind < 12;
  const isOdd = kind >= 20 && kind < 45;
  return {
    user_id: `u${(number * SPREAD) % USERS}`,
    merchant_id: kind >= 995 ? "m13" : `m${14 + hash(number + 1, 80)}`,
    payment_method: hash(number + 2, 3) > 0 ? "card" : "transfer",
    amount: isRisky ? 50_500 + hash(number, 40_000) : 5 + hash(number, 90_000) / 100,
    device_id: kind > 970 && kind < 995 ? null : `d-${number % 9973}`,
    emulator: isRisky || isOdd ? 1 : 0,
    rooted: isOdd || isWorst ? 1 : 0,
    located: 1,
    country: isRisky || kind === 44 ? "XX" : ["DE", "FR", "NL", "PL"][hash(number, 4)],
  };
}

const idOf = (number) => number.toString(16).padStart(32, "0");

function evaluate(payment) {
  const { values, counts } = payment;
  const inputs = { ...values, ...counts };
  const rules = RULES.map((rule) => {
    const parts = rule.parts.map(({ text, names, holds }) => ({
      text,
      holds: holds(inputs),
      seen: names.map((name) => [name, String(inputs[name] ?? "?")]),
    }));
    const when = rule.when ?? parts[0].text;
    const test = when.includes("||") ? "some" : "every";
    const { name, points, reason, advise } = rule;
    return { name, hit: parts[test]((part) => part.holds), points, reason, advise, when, parts };
  });
  const hits = rules.filter((rule) => rule.hit);
  const score = Math.min(Math.floor((hits.reduce((sum, rule) => sum + rule.points, 0) * 4) / 5), 100);
  const [, level, action, outcome] = LEVELS.find(([from]) => score >= from);
  const at = new Date(payment.at).toISOString();
  return {
    id: payment.id,
    event: payment.event,
    policy: POLICY.policy,
    pack: POLICY.pack,
    about: { user: values.user_id },
    at,
    event_at: at,
    action,
    outcome,
    level,
    score,
    coverage: 100,
    reasons: hits.map((rule) => rule.reason),
    advice: hits.map((rule) => rule.advise),
    rules: hits.map((rule) => rule.name),
    ruleset: POLICY.ruleset,
    detail: { rules, values },
  };
}

const counts = (today, thisHour) => ({ [TODAY]: today, [THIS_HOUR]: thisHour });

function numbered(number) {
  const values = valuesOf(number);
  return evaluate({
    id: idOf(number),
    event: `tx${number}`,
    at: timestampOf(number),
    values,
    counts: counts(8, 3),
  });
}

/** Returns the fixtures tx1001 and tx1007, which tests look up by ID, and the payments before them. */
function fixtures() {
  const values = (user, amount, more) => ({
    user_id: user,
    merchant_id: "m1",
    payment_method: "card",
    amount,
    device_id: "d1",
    emulator: 0,
    rooted: 0,
    located: 1,
    country: "DE",
    ...more,
  });
  const at = (text) => Date.parse(`2026-12-22T${text}Z`);
  const early = ["02:05:11", "02:12:40", "02:20:02", "02:31:37", "02:38:09"].map((time, index) => ({
    event: `tx100${index + 2}`,
    at: at(time),
    values: values("bob", 10.5 + index),
    counts: counts(index, index),
  }));
  const emulator = values("ann", 60_000, { emulator: 1, rooted: 1, country: "XX" });
  const many = values("bob", 56_000, { device_id: null, rooted: 1, country: "YY" });
  const all = [
    {
      event: "tx1000",
      at: at("01:17:25"),
      values: values("ann", 24.5),
      counts: counts(0, 0),
    },
    ...early,
    {
      event: "tx1001",
      at: at("02:42:50.911"),
      values: emulator,
      counts: counts(1, 0),
    },
    {
      event: "tx1007",
      at: at("02:42:50.402"),
      values: many,
      counts: counts(5, 5),
    },
  ];
  return all.map((payment, index) => evaluate({ id: `abcdef${idOf(index).slice(6)}`, ...payment }));
}

const FIXTURES = fixtures();
const withoutDetail = ({ detail, ...row }) => row;

/** Returns the sequence numbers to scan, newest first: one user's payments, or the most recent overall. */
function candidates(last, after, about) {
  const down = (from, step, length) => Array.from({ length }, (_, index) => from - index * step);
  const isUser = /^u\d+$/.test(about ?? "");
  const own = isUser && down(last, 1, USERS).find((number) => `u${(number * SPREAD) % USERS}` === about);
  const numbers = isUser ? down(own, USERS, HISTORY) : down(last, 1, SCAN_MAX);
  return numbers.filter((number) => number > Number(after ?? 0));
}

/** Returns the newest decisions at time `ms` that match the filter and follow the cursor. */
function newest(ms, { limit = 50, after, action, outcome, policy, rule, about }) {
  const last = total(ms);
  const matches = (row) =>
    (!action || row.action === action) &&
    (!outcome || outcome.split(",").includes(row.outcome)) &&
    (!policy || row.policy === policy) &&
    (!rule || row.rules.includes(rule)) &&
    (!about || Object.values(row.about).includes(about));
  const rows = after ? [] : FIXTURES.filter(matches);
  for (const number of candidates(last, after, about)) {
    if (rows.length >= Number(limit) + FIXTURES.length) break;
    if (outcome && !outcome.includes("accept") && isOrdinary(number)) continue;
    const row = numbered(number);
    if (matches(row)) rows.push(row);
  }
  rows.sort((a, b) => (a.at < b.at ? 1 : -1));
  return {
    as_of: new Date(ms).toISOString(),
    cursor: String(last),
    decisions: rows.slice(0, Number(limit)).map(withoutDetail),
  };
}

function summary(ms) {
  const decided = total(ms);
  const since = decided - BEFORE;
  const share = (part) => Math.floor(decided * part);
  const rules = RULES.map(({ name, baseline, now }) => ({
    name,
    hits_total: Math.floor(BEFORE * baseline + since * now),
  }));
  const outcomes = {
    accept: decided - share(0.065),
    review: share(0.04),
    reject: share(0.02),
    block: share(0.005),
  };
  return {
    as_of: new Date(ms).toISOString(),
    decisions_total: decided,
    latency_ms: { p50: 0.4, p99: 1.9 },
    policies: [{ ...POLICY, decisions_total: decided, outcomes, rules }],
  };
}

/** Returns a decision with its explanation, by decision or payment ID, or null if there is none. */
function explained(id) {
  const fixture = FIXTURES.find((row) => row.id === id || row.event === id);
  const number = /^tx\d{6,}$/.test(id)
    ? Number(id.slice(2))
    : /^0{8}[0-9a-f]{24}$/.test(id)
      ? parseInt(id, 16)
      : null;
  if (!fixture && number === null) return null;
  const row = fixture ?? numbered(number);
  const earlier = fixture
    ? FIXTURES.filter((other) => other.about.user === row.about.user).sort((a, b) => (a.at < b.at ? 1 : -1))
    : Array.from({ length: HISTORY }, (_, index) => numbered(number - index * USERS));
  const history = earlier.map(({ at, id, event, action, score, detail }) => {
    const fields = {
      created_at: at,
      transaction_id: event,
      request_id: id,
      risk_score: score,
      decision: action,
    };
    return { at, id, action, score, level: null, values: { ...detail.values, ...fields } };
  });
  const sentence = `${row.action}, score ${row.score}: ${row.reasons.join("; ") || "no rule matched"}.`;
  const { rules, values } = row.detail;
  const fields = { transaction_id: row.event, created_at: row.at };
  return { ...withoutDetail(row), sentence, rules, values: { ...values, ...fields }, history };
}

module.exports = { START_MS, explained, newest, summary };
