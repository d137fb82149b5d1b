//! A policy as it runs: whom an event is about, what is looked at, the rules, and what comes of their points
//! and actions. Pure: the store is behind [`Facts`], and the same event and observations always give the same
//! judgement.

use super::{
    buffers::Buffers,
    consequences::Consequence,
    counters::DecisionCounters,
    event_time::{TimeBounds, TimeMode},
    formats::Format,
    guards::{Declines, Guard},
    input::{Input, InputBounds, OnError},
    language::{self, ExpressionId, Facts, Observations, Operand, Program, Truth, budget},
    ledgers::Ledger,
    lists::Matching,
    own_tables::OwnTables,
    precedence::Precedence,
    schedules::Schedule,
    scoring::Scoring,
    shadow::Shadow,
    texts::{TEXTS_BYTES_MAX, Texts},
    timers::FollowUp,
};
use crate::{
    abort::Abort,
    parameter::{Parameter, partition_of},
    transaction::Outcome,
};
use smallvec::SmallVec;
use std::{borrow::Cow, fmt, mem::take};
use tollgate_schema::{
    catalog::{Catalog, Organisation, TableDef, TableId, TableKind, Ttl},
    codec::ParamReader,
    ring::Ring,
    row::Slot,
    types::Type,
    value::Value,
};

/// Which rules: a hash of the texts of a pack, the same wherever they are deployed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ruleset(pub i64);

impl Ruleset {
    /// The one that is shown so.
    pub fn parse(text: &str) -> Option<Ruleset> {
        // Rows keep it in a BIGINT, whose smallest value is NULL.
        u64::from_str_radix(text, 16).ok().map(u64::cast_signed).filter(|it| *it != i64::MIN).map(Ruleset)
    }
}

impl fmt::Display for Ruleset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// A compiled policy.
#[derive(Debug)]
pub struct Policy {
    pub name: String,
    pub pack: String,
    pub ruleset: Ruleset,
    /// The procedure that runs it.
    pub procedure: String,
    /// That procedure is a compiled one, which asks the rules and does the rest itself.
    pub is_asked: bool,
    pub event: EventTable,
    /// All that it reads and writes, and all that its shadow reads, is in the event's own partition.
    pub is_local: bool,
    /// Whom an event is about; the first has its rows in the event's partition.
    pub entities: Vec<EntityPath>,
    /// The lists it asks, in the program's order, and the table that has them.
    pub lists: Vec<ListUse>,
    pub(super) lists_table: Option<ListsTable>,
    pub rules: Vec<Rule>,
    /// For each expression of the program that is a rule's condition, that rule's position.
    pub(super) rule_positions: Vec<u16>,
    pub(super) program: Program,
    pub(super) scoring: Option<Scoring>,
    /// What is done when no rule with an action hits, or no score can be told.
    pub(super) otherwise: String,
    /// What a caller is told to do whose deadline has passed.
    pub(super) past_deadline: String,
    /// What its actions mean.
    pub(super) actions: Vec<(String, Outcome)>,
    /// A stream that gets a row for each decision, and what fills its columns.
    pub(super) publish: Option<(TableId, Vec<Fill>)>,
    /// The answer's members, in order.
    pub answer: Vec<(String, Told)>,
    pub http: Option<HttpDoor>,
    pub kafka: Option<KafkaDoor>,
    pub counters: DecisionCounters,
    /// For each rule; only those with a guard have any.
    pub(super) declines: Vec<Declines>,
    /// `pack.name`, as rows have it.
    pub full_name: String,
    /// The name of its ledger of suppressions.
    pub(super) suppressions: String,
    /// The names and texts of its `[let]` and its models.
    pub(super) lets: Vec<(String, String)>,
    pub(super) own_tables: OwnTables,
    /// The rules that are tried beside these.
    pub(super) shadow: Option<Shadow>,
    /// Rules that run some time after the decision.
    pub(super) follow_ups: Vec<FollowUp>,
    /// The clock runs it, for each of its entities, and no event does.
    pub schedule: Option<Schedule>,
    /// What is written when no rule hits.
    pub(super) otherwise_consequences: Vec<Consequence>,
    /// The stream for findings that answer nobody, and what fills its columns.
    pub(super) alerts: Option<(TableId, Vec<Fill>)>,
    pub(super) alerts_if_late: bool,
    /// How many reviews there are people for. `None`: it has no review queue.
    pub(super) reviews_a_day: Option<u32>,
    /// How long after its decision a review is due.
    pub(super) review_within_us: i64,
}

/// The table whose rows are the events.
#[derive(Debug, Default)]
pub struct EventTable {
    pub table: TableId,
    pub table_name: String,
    /// What a caller gives, in this order; they are the first of the event's values.
    pub parameters: Vec<Parameter>,
    /// For each parameter.
    pub bounds: Vec<InputBounds>,
    /// The parameters that are kept as tokens.
    pub tokens: Vec<usize>,
    /// Defaults of parameters that are left out.
    pub defaults: Vec<Value>,
    /// The names of the event's values.
    pub names: Vec<String>,
    /// What stands for these names in a decision that is kept.
    pub(super) columns: Vec<u8>,
    /// Which of the values is its time; it is the last, and the transaction's, if nobody gives it.
    pub time: usize,
    pub is_time_given: bool,
    pub(super) time_bounds: TimeBounds,
    /// Which of the values the table is partitioned by.
    pub(super) home: usize,
    /// Which of the values identifies it.
    pub id: Option<usize>,
    /// The column of the table that gets a label later.
    pub label: Option<usize>,
    /// All columns that are set later, with their names in lower case.
    pub(super) later: Vec<(String, usize)>,
    /// The labels that count as fraud.
    pub(super) fraud: Vec<String>,
    /// Which of the values reports add up.
    pub(super) money: Option<usize>,
    /// What the columns of the table are called, and what fills each.
    pub(super) column_names: Vec<String>,
    pub(super) fills: Vec<Fill>,
    /// The values that are the moment of the decision unless they are given: the time, and each DEFAULT NOW.
    pub(super) now_values: Vec<usize>,
    pub(super) ttl: Option<Ttl>,
    /// Whether the column that the TTL counts from has DEFAULT NOW.
    pub(super) is_ttl_from_now: bool,
}

impl EventTable {
    /// Returns whether the caller's timestamp determines an event's position in windows.
    pub(super) fn uses_caller_time(&self) -> bool {
        self.is_time_given && self.time_bounds.mode != TimeMode::Arrival
    }

    /// The column of the table that one of the values fills.
    pub(super) fn column_of(&self, value: usize) -> Option<usize> {
        self.fills.iter().position(|fill| *fill == Fill::Value(value))
    }

    /// The type of the parameter of that name if it is a number; BIGINT for all integers.
    pub(super) fn number_type(&self, name: &str) -> Option<Type> {
        let parameter = self.parameters.iter().find(|parameter| parameter.name.eq_ignore_ascii_case(name))?;
        match parameter.column_type {
            number @ (Type::Decimal | Type::Float) => Some(number),
            other => other.is_integer().then_some(Type::BigInt),
        }
    }
}

/// How the rows of an entity are found.
#[derive(Debug)]
pub struct EntityPath {
    pub name: String,
    /// Which of the event's values is its key.
    pub value: usize,
    /// Of the key's column.
    pub key_type: Type,
    /// Its rows are in the partition of the event.
    pub is_home: bool,
    /// A table with one row for it.
    pub row: Option<TableId>,
    pub histories: Vec<HistoryPath>,
    /// What rules call each of them.
    pub history_names: Vec<String>,
    /// Its key is kept as a token.
    pub(super) is_token: bool,
    pub(super) ledgers: Vec<Ledger>,
    /// The columns of its row that rules read, and what stands for each in a decision that is kept.
    pub(super) row_columns: Vec<(usize, i64)>,
}

impl EntityPath {
    /// Those of its histories that a program reads. `number`: its position among the entities.
    pub(super) fn histories_read(
        &self,
        number: usize,
        program: &Program,
    ) -> impl Iterator<Item = &HistoryPath> {
        let histories = self.histories.iter().enumerate();
        histories.filter(move |(history, _)| program.reads_history(number, *history)).map(|(_, path)| path)
    }
}

/// Where an entity's events are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HistoryPath {
    pub table: TableId,
    /// The index that leads to them by key and time; `None`: they lie together.
    pub index: Option<usize>,
    /// Byte offset of the time in the fixed part of a row.
    pub time_offset: usize,
    /// The table is partitioned by another column, so every partition may have rows of a key.
    pub is_scattered: bool,
}

impl HistoryPath {
    /// How the rows of a table are found by two of its columns. `None`: only by a walk over all.
    pub(super) fn find(table: &TableDef, id: TableId, key: usize, time: usize) -> Option<HistoryPath> {
        let Slot::Fixed { offset } = table.layout.slots[time] else { return None };
        let index = match table.kind == TableKind::Table(Organisation::History { key, time }) {
            true => None,
            false => Some(table.indexes.iter().position(|index| index.columns.starts_with(&[key, time]))?),
        };
        let is_scattered = table.partition_column.is_some_and(|column| column != key);
        Some(HistoryPath { table: id, index, time_offset: offset as usize, is_scattered })
    }
}

/// Whether rules read what lies in other partitions than their event.
pub(super) fn reads_elsewhere(entities: &[EntityPath], program: &Program) -> bool {
    entities.iter().enumerate().any(|(entity, path)| {
        !path.is_home && program.asks(entity)
            || path.histories_read(entity, program).any(|it| it.is_scattered)
    })
}

/// Where the entries of lists are.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListsTable {
    pub(super) table: TableId,
    /// Where a row says until when it counts, in its fixed part.
    pub(super) until_offset: usize,
}

/// A list that a policy asks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListUse {
    pub name: String,
    /// Its entries when it is made.
    pub first: Vec<String>,
    pub matching: Matching,
    /// The value of the event that it holds.
    pub of: String,
    /// The type of that value if it is a number: an entry is a number as that type writes it.
    pub(super) number_type: Option<Type>,
    /// A shadow asks it, which makes no list: until somebody does, it has its first entries.
    pub(super) is_provisional: bool,
}

/// What fills a column.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fill {
    /// One of the event's values.
    Value(usize),
    Told(Told),
    /// The column's DEFAULT.
    Default,
}

/// What a decision tells.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Told {
    /// One of the event's values.
    Value(usize),
    Id,
    At,
    Score,
    Level,
    Action,
    Severity,
    /// The texts of the rules that hit.
    Reasons,
    Advice,
    /// The text for the customer.
    Customer,
    /// The names of the rules that hit.
    Rules,
    /// Percent of the rules that could be judged.
    Coverage,
    Ruleset,
    /// Milliseconds that the call took: only the front end knows.
    ReplyMillis,
}

impl Told {
    pub(super) const NAMES: [(&str, Told); 13] = [
        ("decision.id", Told::Id),
        ("decision.at", Told::At),
        ("decision.score", Told::Score),
        ("decision.level", Told::Level),
        ("decision.action", Told::Action),
        ("decision.severity", Told::Severity),
        ("decision.reasons", Told::Reasons),
        ("decision.advice", Told::Advice),
        ("decision.customer", Told::Customer),
        ("decision.rules", Told::Rules),
        ("decision.coverage", Told::Coverage),
        ("decision.ruleset", Told::Ruleset),
        ("reply.ms", Told::ReplyMillis),
    ];

    /// Whether it is a list of texts.
    pub fn is_list(self) -> bool {
        matches!(self, Told::Reasons | Told::Advice | Told::Rules)
    }
}

/// One rule.
#[derive(Debug)]
pub struct Rule {
    pub name: String,
    /// As it is written.
    pub when: String,
    pub points: i64,
    pub action: Option<String>,
    pub advise: Option<String>,
    pub(super) condition: ExpressionId,
    pub(super) reason: Option<ExpressionId>,
    pub(super) customer: Option<ExpressionId>,
    pub(super) severity: Option<ExpressionId>,
    /// Which of the scoring's groups it is in.
    pub(super) group: Option<usize>,
    /// Of the rules with the same number, the first that hits counts.
    pub(super) first_of: Option<usize>,
    pub(super) precedence: Precedence,
    pub(super) consequences: Vec<Consequence>,
    pub(super) guard: Option<Guard>,
}

/// The positions of the rules whose conditions held.
#[derive(Default)]
pub(super) struct Hits {
    pub(super) counted: Positions,
    /// They are suppressed or demoted.
    pub(super) muted: Vec<u16>,
}

/// Of rules. Few of many hit.
pub(super) type Positions = SmallVec<[u16; 24]>;

/// See [`Policy::rule_positions`]. Rules were compiled in their order.
pub(super) fn rule_positions(rules: &[Rule]) -> Vec<u16> {
    let mut positions = Vec::new();
    for (position, rule) in rules.iter().enumerate() {
        positions.resize(rule.condition.position() + 1, position as u16);
    }
    positions
}

/// First parts of the paths at which the server itself answers: a policy there would never be asked.
const SERVER_PATHS: &[&str] = &[
    "/api/v1/session",
    "/api/v1/users",
    "/api/v1/roles",
    "/api/v1/audit",
    "/api/v1/procedures",
    "/api/v1/streams",
    "/api/v1/decisions",
    "/api/v1/packs",
    "/api/v1/lists",
    "/api/v1/casework",
    "/api/v1/exports",
    "/api/v1/health",
    "/api/v1/status",
    "/api/v1/cluster",
    "/api/v1/admin",
    "/api/v1/tokens",
    "/api/v1/sql",
    "/mcp",
    "/api/1.0",
    "/api/2.0",
    "/openapi.json",
    "/console",
    "/metrics",
    "/subjects",
    "/schemas",
    "/config",
    "/mode",
    "/compatibility",
    "/contexts",
];

/// Whether the server itself answers at a path.
pub fn is_server_path(path: &str) -> bool {
    let is_below =
        |root: &&str| path.strip_prefix(*root).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    path == "/" || SERVER_PATHS.iter().any(is_below)
}

/// A path of the HTTP port.
#[derive(Debug, Default)]
pub struct HttpDoor {
    pub path: String,
    pub format: Format,
    /// Actions, and what an answer in that format says for each.
    pub(super) codes: Vec<(String, String)>,
    /// For each parameter, where it is in the body.
    pub inputs: Vec<Input>,
}

/// A topic whose records are events.
#[derive(Debug)]
pub struct KafkaDoor {
    pub topic: String,
    /// `None`: as the topic's own properties say.
    pub on_error: Option<OnError>,
    pub format: Format,
    /// For each parameter, where it is in the record.
    pub inputs: Vec<Input>,
}

/// The score when too little is known.
pub const NO_SCORE: i16 = -1;

/// The level that goes with it.
pub(super) const NO_LEVEL: &str = "UNKNOWN";

/// What came of an event. Its texts are the policy's own, unless they were put together or read again.
#[derive(Clone, Debug, PartialEq)]
pub struct Judgement<'a> {
    pub outcome: Outcome,
    pub action: Cow<'a, str>,
    /// From 0 to 100, or [`NO_SCORE`]; `None`: the policy has no score.
    pub score: Option<i16>,
    pub level: Option<Cow<'a, str>>,
    pub severity: Option<Cow<'a, str>>,
    /// Percent of the rules that could be judged.
    pub coverage: i8,
    /// The names of the rules that hit.
    pub rules: Vec<Cow<'a, str>>,
    pub reasons: Texts,
    pub advice: Texts,
    pub customer: Option<Cow<'a, str>>,
}

/// What has been found out about an event.
pub(super) struct Case<'a> {
    pub(super) event: &'a [Value],
    pub(super) at_us: i64,
    pub(super) seen: &'a Observations,
}

impl Policy {
    /// Observes and judges: what decisions, shadows, back-tests and timers have in common. Answers what comes
    /// of the event and the rules that hit; what they saw is left in the buffers.
    #[inline(always)]
    pub(super) fn evaluate(
        &self,
        event: &[Value],
        at_us: i64,
        facts: &impl Facts,
        is_muted: impl FnMut(&Rule) -> bool,
        buffers: &mut Buffers,
    ) -> Result<(Judgement<'_>, Hits), Abort> {
        budget::limit(budget::EVENT_STEPS, || self.evaluate_rules(event, at_us, facts, is_muted, buffers))
            .map_err(|error| Abort::User(error.to_string()))
    }

    #[inline(always)]
    fn evaluate_rules(
        &self,
        event: &[Value],
        at_us: i64,
        facts: &impl Facts,
        mut is_muted: impl FnMut(&Rule) -> bool,
        buffers: &mut Buffers,
    ) -> (Judgement<'_>, Hits) {
        self.program.observe_into(&mut buffers.seen, event, at_us, facts);
        let judged = self.judge(event, at_us, &buffers.seen, &mut is_muted);
        let (mut hits, mut decided_table) = (Hits::default(), None);
        for condition in judged.hits() {
            let position = self.rule_position(condition);
            let rule = &self.rules[position];
            let first_of = rule.first_of;
            if first_of.is_none() || first_of != decided_table {
                match is_muted(rule) && self.may_mute(rule) {
                    true => hits.muted.push(position as u16),
                    false => hits.counted.push(position as u16),
                }
                decided_table = first_of.or(decided_table);
            }
        }
        let unknown = match judged.unknown().len() {
            1.. if decided_table.is_some() => self.unknown_that_count(&judged),
            all => all,
        };
        (self.conclude(event, at_us, &hits.counted, unknown, buffers), hits)
    }

    /// A rule against the event hits if its numbers are too large to be computed: else an enormous amount
    /// would be the way past a limit.
    #[inline(always)]
    pub(super) fn judge(
        &self,
        event: &[Value],
        at_us: i64,
        seen: &Observations,
        is_muted: &mut impl FnMut(&Rule) -> bool,
    ) -> language::Judgement {
        let mut judged = self.program.judge(event, at_us, seen);
        let case = Case { event, at_us, seen };
        if let Some(hits) =
            judged.overflow_suspects().map(|all| self.overflow_hits(all, &judged, &case, is_muted))
        {
            judged.assume(hits);
        }
        judged
    }

    /// Whether it is a procedure, whose decisions are kept.
    pub fn keeps_decisions(&self) -> bool {
        !self.is_asked && self.schedule.is_none()
    }

    /// Which of the event's values says what partition it belongs to.
    pub fn home(&self) -> usize {
        self.event.home
    }

    /// The partition of the event that a call brings. `None`: the call is wrong, and will be refused.
    pub fn partition_of(&self, ring: &Ring, parameters: &[u8]) -> Option<u16> {
        let key = ParamReader::new(parameters).ok()?.nth(self.home())?.ok()?;
        partition_of(ring, self.event.parameters.get(self.home())?.column_type, &key).ok()
    }

    /// The table that has an operand of its rules, and the position of its column.
    pub(super) fn column_of(&self, catalog: &Catalog, operand: Operand) -> Option<(TableId, usize)> {
        match operand {
            Operand::Variable(value) => Some((self.event.table, self.event.column_of(value)?)),
            Operand::Column(column) => {
                let table = self.entities[column.entity].histories[column.history].table;
                Some((table, column.position(catalog.table(table))))
            }
        }
    }

    #[inline]
    pub(super) fn rule_position(&self, condition: ExpressionId) -> usize {
        usize::from(self.rule_positions[condition.position()])
    }

    /// What a caller is told who cannot wait for the rules.
    pub(super) fn fallback(&self, reason: &str) -> Judgement<'_> {
        Judgement {
            outcome: self.outcome(&self.past_deadline),
            action: Cow::from(&self.past_deadline),
            score: Some(NO_SCORE),
            level: Some(NO_LEVEL.into()),
            severity: None,
            coverage: 0,
            rules: Vec::new(),
            reasons: Texts::from_iter([reason]),
            advice: Texts::default(),
            customer: None,
        }
    }

    /// Names the first few values that rules could not be judged without.
    fn what_is_missing(&self, case: &Case<'_>, hits: &[u16]) -> String {
        const NAMED_MAX: usize = 5;
        let Case { event, at_us, seen } = *case;
        let counts =
            |rule: &&Rule| !hits.iter().any(|hit| rule.is_row_behind(&self.rules[usize::from(*hit)]));
        let is_unknown =
            |rule: &&Rule| self.program.holds(rule.condition, event, at_us, seen) == Truth::Unknown;
        let unknown = self.rules.iter().filter(is_unknown).filter(counts).map(|rule| rule.condition);
        let mut missing = Texts::default();
        missing.fill(unknown, |id, out| *out += &self.program.lacks(id, event, at_us, seen).what);
        let mut missing: Vec<&str> = missing.iter().collect();
        if missing.len() > NAMED_MAX {
            missing.splice(NAMED_MAX.., ["and more"]);
        }
        format!("Missing: {}", missing.join(", "))
    }

    #[inline(always)]
    fn conclude(
        &self,
        event: &[Value],
        at_us: i64,
        hits: &[u16],
        unknown: usize,
        buffers: &mut Buffers,
    ) -> Judgement<'_> {
        let Buffers { seen, reasons, advice, .. } = buffers;
        let case = &Case { event, at_us, seen };
        let judged = self.rules.len() - unknown;
        let coverage = (judged * 100 / self.rules.len().max(1)) as i8;
        let hit = || hits.iter().map(|&position| &self.rules[usize::from(position)]);
        let text = |id| self.program.text(id, event, at_us, seen);
        let (mut rules, mut deciding): (Vec<Cow<'_, str>>, Option<&Rule>) = (take(&mut buffers.rules), None);
        let (mut has_customer, mut has_advice) = (false, false);
        rules.extend(hit().map(|rule| {
            deciding = Rule::deciding(deciding, rule);
            has_customer |= rule.customer.is_some();
            has_advice |= rule.advise.is_some();
            Cow::from(&rule.name)
        }));
        reasons.fill(hit().filter_map(|rule| rule.reason), self.program.text_writer(event, at_us, seen));
        match has_advice {
            true => advice.fill(hit().filter_map(|rule| rule.advise.as_ref()), |text, out| *out += text),
            false => advice.clear(),
        }
        let (mut score, mut level) = (None, None);
        let mut action = deciding.and_then(|rule| rule.action.as_ref()).unwrap_or(&self.otherwise);
        if let Some(scoring) = &self.scoring {
            let known = scoring.score(hit());
            let reached = scoring.level(i64::from(known));
            if i64::from(coverage) >= scoring.coverage_min {
                (score, level, action) = (Some(known), Some(Cow::from(&reached.level)), &reached.action);
            } else {
                (score, level) = (Some(NO_SCORE), Some(NO_LEVEL.into()));
                reasons.push(&self.what_is_missing(case, hits));
                // Nobody gets past the rules that hit by leaving out what others need.
                if self.outcome(&reached.action) as u8 > self.outcome(action) as u8 {
                    action = &reached.action;
                }
            }
        }
        let overriding = deciding.filter(|rule| rule.precedence != Precedence::Plain);
        let action = overriding.and_then(|rule| rule.action.as_ref()).unwrap_or(action);
        let outcome = self.outcome(action);
        let customer = match overriding {
            Some(rule) => rule.customer,
            None if has_customer => {
                let ruling = self.ruling(hit(), outcome);
                hit().find_map(|rule| rule.customer.filter(|_| ruling.speaks_for_it(rule)))
            }
            None => None,
        };
        let severity = deciding.and_then(|rule| rule.severity);
        let severity = severity.and_then(|id| {
            let value = self.program.value(id, event, at_us, seen).ok()?;
            Some(value).filter(|value| *value != Value::Null).map(|value| value.to_string().into())
        });
        Judgement {
            outcome,
            action: action.into(),
            score,
            level,
            severity,
            coverage,
            reasons: take(reasons),
            advice: take(advice),
            customer: customer.map(|id| cut(text(id), TEXTS_BYTES_MAX)),
            rules,
        }
    }

    /// What an action means.
    pub fn outcome(&self, action: &str) -> Outcome {
        self.actions.iter().find(|(known, _)| known == action).map_or(Outcome::None, |(_, outcome)| *outcome)
    }

    /// Counts a decision that was made.
    pub(super) fn count(&self, event: &[Value], now_us: i64, outcome: Outcome, hits: &[u16]) {
        self.counters.add(outcome, hits);
        for hit in hits.iter().map(|hit| usize::from(*hit)) {
            if outcome != Outcome::Accept && self.rules[hit].active_guard(now_us).is_some() {
                self.declines[hit].add(self.entities.first().map(|first| &event[first.value]));
            }
        }
    }
}

#[inline]
fn cut(mut text: Cow<'_, str>, bytes: usize) -> Cow<'_, str> {
    if text.len() > bytes {
        let end = text.floor_char_boundary(bytes);
        text.to_mut().truncate(end);
    }
    text
}
