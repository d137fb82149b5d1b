//! The tasks of a run on a cluster. A framework such as Spark moves their *blocks* between them.
//!
//! 1. [`Job::prepare`] assigns the events to buckets by ID.
//! 2. [`Job::deduplicate`] removes the duplicates of a bucket and summarizes it. [`Job::survey`] combines
//!    the summaries.
//! 3. [`Job::route`] assigns the events to buckets by the key of the plan's first stage.
//! 4. [`Job::observe`] runs once per stage except the last. It adds an entity's observations to each event,
//!    and routes it to the next stage. Events carry their observations, so nothing needs to be joined.
//! 5. [`Job::export`] or [`Job::measure`] runs the last stage, and [`Job::report`] combines measurements.
//!
//! The results of a task depend only on the set of its events, so any task can be retried.

pub use super::routing::BlockSink;

use super::{
    EventLog, Needs, OfflineRun, Share,
    log::{Codec, Entry, push_slice, take, take_slice},
    routing::{Blocks, EVENTS, Slices, events_in, hash, key_hash},
    summary::Summary,
};
use crate::{
    Period, Progress, RankingOptions, Scratch,
    backtest::Measurements,
    mapping::PastEvent,
    results::BacktestResult,
    spill::ordered,
    training::{RowSink, TrainingSet},
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::{collections::BTreeSet, rc::Rc, sync::Arc};
use tollgate_procedures::abort::Abort;
use tollgate_rules::{Policies, Policy, compile::batch_plan::BatchPlan, model::text_of};
use tollgate_schema::catalog::Catalog;

/// The first byte of a block with JSON.
const JSON: u8 = 1;
/// The first byte of a block with the name of a score and its events.
const SCORES: u8 = 2;

/// The bucket of the blocks for [`Job::survey`].
const SURVEY_BUCKET: i32 = -1;
/// The number of events from which hot keys are found, in total and at least per bucket.
const SAMPLE_EVENTS: u64 = 8192;
const BUCKET_SAMPLE_EVENTS_MIN: u64 = 64;
const SCORES_PER_BLOCK: usize = 100;
const REASONS_MAX: usize = 10;

/// A function that returns the next input block of a task.
pub type BlockSource<'s> = &'s mut dyn FnMut() -> Result<Option<Vec<u8>>, Abort>;

/// The problems with the rows of the input.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct InputReport {
    pub rejected: u64,
    /// A few of the reasons for rejections.
    pub reasons: BTreeSet<String>,
    /// The IDs of the keys that made the tokens.
    pub token_keys: BTreeSet<u32>,
}

impl InputReport {
    pub fn reject(&mut self, reason: String) {
        self.merge(InputReport { rejected: 1, reasons: [reason].into(), token_keys: BTreeSet::new() });
    }

    fn merge(&mut self, other: InputReport) {
        self.rejected += other.rejected;
        self.token_keys.extend(other.token_keys);
        self.reasons.extend(other.reasons);
        while self.reasons.len() > REASONS_MAX {
            self.reasons.pop_last();
        }
    }
}

/// The summary of one bucket of deduplicated events.
#[derive(Serialize, Deserialize)]
struct BucketSummary {
    input: InputReport,
    summary: Summary,
    /// For each stage, the key hashes and times of a sample of the events.
    samples: Vec<Vec<(Option<u64>, i64)>>,
}

/// The properties of the whole input, which the tasks after deduplication need.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Survey {
    pub input: InputReport,
    pub warnings: Vec<String>,
    summary: Summary,
    slices: Vec<Slices>,
}

/// The settings that all tasks of a run share.
pub struct Job<'p> {
    pub policy: &'p Policy,
    pub policies: &'p Policies,
    pub catalog: &'p Arc<Catalog>,
    pub plan: &'p BatchPlan,
    pub period: Period,
    /// Overrides the label delay of the policy.
    pub label_delay_us: Option<i64>,
    /// Whether the times count from an arbitrary start.
    pub has_made_up_dates: bool,
    pub buckets: u32,
    pub scratch: Rc<dyn Scratch>,
    /// The result of [`Job::survey`], once it is known.
    pub survey: Survey,
}

/// The first task, which receives the rows of a part of the input.
pub struct Preparation<'a> {
    pub input: InputReport,
    codec: Codec<'a>,
    keeps_actions: bool,
    blocks: Blocks<'a>,
    values: [Vec<u8>; 2],
}

impl Preparation<'_> {
    /// Adds an event. Those with equal arrival times are ordered by `order` or else by their ID, and then by
    /// a hash of their contents.
    pub fn add(&mut self, event: &PastEvent<'_>, order: Option<[i64; 2]>) -> Result<(), Abort> {
        if self.keeps_actions && event.action.is_none() {
            self.input.reject("the action is missing, but recorded actions are replayed".to_owned());
            return Ok(());
        }

        let mut entry = self.codec.entry(0, event, &mut self.values);
        let id = self.codec.policies[0].event.id.map(|id| &event.values[id]);
        let rank = match order.or_else(|| Some([id?.as_integer()?, 0])) {
            Some([first, second]) => u128::from(ordered(first)) << 64 | u128::from(ordered(second)),
            None => {
                let text = id.and_then(text_of).unwrap_or_default();
                u128::from_be_bytes(std::array::from_fn(|index| *text.as_bytes().get(index).unwrap_or(&0)))
            }
        };

        let contents = hash((entry.row, entry.label, entry.action, entry.known_us));
        entry.position = [entry.position[0], (rank >> 64) as u64, rank as u64, contents];
        self.blocks.push(self.codec.identity(&entry).map_or(contents, hash), &entry)
    }

    pub fn finish(mut self) -> Result<(), Abort> {
        self.blocks.flush()?;
        (self.blocks.sink)(0, &json_block(&self.input))
    }
}

fn json_block(value: &impl Serialize) -> Vec<u8> {
    let mut block = vec![JSON];
    serde_json::to_writer(&mut block, value).expect("the value has a JSON form");
    block
}

fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T, Abort> {
    serde_json::from_slice(json).map_err(|error| Abort::user(format!("invalid block: {error}")))
}

/// Calls `visit` with the first byte and the rest of each block.
fn read_blocks(
    source: BlockSource<'_>,
    mut visit: impl FnMut(u8, &[u8]) -> Result<(), Abort>,
) -> Result<(), Abort> {
    while let Some(block) = source()? {
        let (kind, rest) = block.split_first().ok_or_else(|| Abort::user("invalid block: it is empty"))?;
        visit(*kind, rest)?;
    }
    Ok(())
}

/// The progress of a task, which nobody watches.
struct Unwatched;

impl Progress for Unwatched {
    fn begin(&mut self, _: &'static str, _: Option<u64>) {}

    fn advance(&mut self, _: u64) -> Result<(), Abort> {
        Ok(())
    }
}

impl<'p> Job<'p> {
    fn log(&self) -> EventLog<'p> {
        let mut log = EventLog::new(&self.scratch);
        log.codec.register(self.policy);
        log.label_delay_us = self.label_delay_us;
        log.has_made_up_dates = self.has_made_up_dates;
        log
    }

    /// Returns a run on the events in `source`. The reports among its blocks are added to `input`.
    fn run(
        &self,
        share: Share<'p>,
        source: BlockSource<'_>,
        input: &mut InputReport,
    ) -> Result<OfflineRun<'p>, Abort> {
        let mut log = self.log();
        read_blocks(source, |kind, block| {
            match kind {
                EVENTS => events_in(block).for_each(|(position, bytes)| log.add_encoded(position, bytes)),
                _ => input.merge(parse(block)?),
            }
            Ok(())
        })?;

        let Job { policies, catalog, .. } = *self;
        let summary = self.survey.summary.clone();
        Ok(OfflineRun { log: log.sort(), policies, catalog, period: self.period.clone(), summary, share })
    }

    /// Returns the number of buckets into which the survey allows a stage to be divided.
    fn stage_buckets(&self) -> u32 {
        if self.survey.summary.has_overdue_changes { 1 } else { self.buckets }
    }

    fn run_without_events(&self) -> Result<OfflineRun<'p>, Abort> {
        self.run(Share::All, &mut || Ok(None), &mut InputReport::default())
    }

    fn last_stage(&self, source: BlockSource<'_>) -> Result<OfflineRun<'p>, Abort> {
        let queries = &self.plan.stages.last().expect("a plan has a stage").queries;
        self.run(Share::Decide { queries }, source, &mut InputReport::default())
    }

    pub fn prepare<'a>(&'a self, sink: BlockSink<'a>) -> Preparation<'a> {
        Preparation {
            input: InputReport::default(),
            codec: self.log().codec,
            keeps_actions: !self.plan.recorded.is_empty(),
            blocks: Blocks::new(self.buckets, sink),
            values: Default::default(),
        }
    }

    /// Returns the distinct events of a bucket in bucket 0, and their summary in a negative bucket.
    pub fn deduplicate(&self, source: BlockSource<'_>, sink: BlockSink<'_>) -> Result<(), Abort> {
        let mut input = InputReport::default();
        let mut log = self.run(Share::All, source, &mut input)?.log;
        let retries = log.deduplicate(&mut |_, reason| input.reject(reason));
        let summary = Summary { retries, ..Summary::new(&log, &self.period) };

        let sample_events = (SAMPLE_EVENTS / u64::from(self.buckets)).max(BUCKET_SAMPLE_EVENTS_MIN);
        let stride = summary.replayed.div_ceil(sample_events);
        let mut samples = vec![Vec::new(); self.plan.stages.len()];
        let mut blocks = Blocks::new(1, sink);
        let mut previous = None;
        let mut copies = 0;

        // Only the survey can tell which events after the period overtook one in it.
        let count = if self.policy.event.follows_arrival() { usize::MAX } else { summary.replayed as usize };
        for (position, bytes) in log.iter().take(count) {
            // Equal events without an ID must keep their order in all stages.
            copies = if previous.replace(position) == Some(position) { copies + 1 } else { 0 };
            let mut entry = Entry::read(position, &bytes);
            entry.position[3] = position[3].wrapping_add(copies);
            blocks.push(0, &entry)?;

            if entry.at_us < self.period.end && hash(entry.position).is_multiple_of(stride) {
                for (sample, stage) in samples.iter_mut().zip(&self.plan.stages) {
                    sample.push((key_hash(&log.codec, stage, &entry), entry.at_us));
                }
            }
        }

        blocks.flush()?;
        (blocks.sink)(SURVEY_BUCKET, &json_block(&BucketSummary { input, summary, samples }))
    }

    /// Combines the summaries of all buckets.
    ///
    /// # Errors
    ///
    /// Fails if no event is in the period, or if the input mixes tokens of different keys.
    pub fn survey(mut self, source: BlockSource<'_>) -> Result<Survey, Abort> {
        let Survey { input, summary, .. } = &mut self.survey;
        let mut samples = vec![Vec::new(); self.plan.stages.len()];
        read_blocks(source, |_, block| {
            let bucket: BucketSummary = parse(block)?;
            input.merge(bucket.input);
            summary.merge(&bucket.summary);
            samples.iter_mut().zip(bucket.samples).for_each(|(all, sample)| all.extend(sample));
            Ok(())
        })?;

        if input.token_keys.len() > 1 {
            return Err(Abort::user(
                "the input mixes tokens with plain numbers or with the tokens of another database; use only \
                 one kind",
            ));
        }
        summary.require_events().map_err(|error| match input.reasons.first() {
            Some(reason) => {
                Abort::user(format!("{error}; rejected rows: {}, such as {reason}", input.rejected))
            }
            None => error,
        })?;

        let mut warnings = self.run_without_events()?.warnings();
        if let recorded @ [_, ..] = &self.plan.recorded[..] {
            warnings.push(format!(
                "the histories of {} have the recorded actions instead of those of this run",
                recorded.join(", ")
            ));
        }
        if let rejected @ 1.. = self.survey.input.rejected {
            warnings.push(format!("rejected rows, which are omitted: {rejected}"));
        }

        let buckets = self.stage_buckets();
        if buckets < self.buckets {
            warnings.push(
                "one task evaluates all events, because the input has the backlog of an import, in which delayed \
                 rules, expiry or labels depend on the events of all customers"
                    .to_owned(),
            );
        }

        let stages = self.plan.stages.iter().zip(samples);
        let slices = stages
            .map(|(stage, sample)| Slices::new(stage, self.survey.summary.skew, buckets, sample))
            .collect();
        Ok(Survey { warnings, slices, ..self.survey })
    }

    /// Assigns deduplicated events to the buckets of the first stage.
    pub fn route(&self, source: BlockSource<'_>, sink: BlockSink<'_>) -> Result<(), Abort> {
        let Survey { summary, slices, .. } = &self.survey;
        let codec = self.log().codec;
        let mut blocks = Blocks::new(self.stage_buckets(), sink);
        read_blocks(source, |_, block| {
            events_in(block)
                .map(|(position, bytes)| Entry::read(position, bytes))
                .filter(|entry| entry.arrival_us() < summary.arrivals_end_us(&self.period))
                .try_for_each(|entry| {
                    slices[0].route(&codec, &self.plan.stages[0], summary.skew, &entry, &mut blocks)
                })
        })?;

        blocks.flush()
    }

    /// Runs the queries of a stage for one of its buckets, and assigns the events to those of the next stage.
    pub fn observe(&self, stage: usize, source: BlockSource<'_>, sink: BlockSink<'_>) -> Result<(), Abort> {
        let queries = &self.plan.stages[stage].queries;
        let share = Share::Observe { queries, keeps_actions: !self.plan.recorded.is_empty() };
        let run = self.run(share, source, &mut InputReport::default())?;
        let mut blocks = Blocks::new(self.stage_buckets(), sink);
        let mut bytes = Vec::new();

        run.replay(Needs::Observations, &mut Unwatched, &mut |_, _| {}, &mut |event| {
            let mut observations = run.carried(event.entry)?;
            observations.values.resize(queries.len(), Default::default());
            for query in (0..queries.len()).filter(|query| queries[*query] && !event.entry.is_refusal) {
                observations.values[query].clone_from(&event.observations.values[query]);
            }

            bytes.clear();
            observations.encode(&mut bytes);
            let entry = Entry { observations: &bytes, ..*event.entry };
            let next = stage + 1;
            self.survey.slices[next].route(
                &run.log.codec,
                &self.plan.stages[next],
                run.summary.skew,
                &entry,
                &mut blocks,
            )
        })?;

        blocks.flush()
    }

    /// Produces the rows of a training set for a bucket of the last stage.
    pub fn export(
        &self,
        set: &TrainingSet<'_>,
        source: BlockSource<'_>,
        sink: RowSink<'_>,
    ) -> Result<(), Abort> {
        self.last_stage(source)?.export(set, &mut Unwatched, &mut |_, _| {}, sink)
    }

    /// Decides the events in a bucket of the last stage, and returns the input of [`Job::report`]. Without
    /// `has_scores`, its size does not depend on the number of events, and the report has no ranking metrics.
    pub fn measure(
        &self,
        ranking: &RankingOptions,
        has_scores: bool,
        source: BlockSource<'_>,
        sink: BlockSink<'_>,
    ) -> Result<(), Abort> {
        let run = self.last_stage(source)?;
        let Measurements { comparison, differing, scores, .. } =
            run.measure(ranking, &mut Unwatched, &mut |_, _| {})?.remove(0);
        sink(0, &json_block(&(comparison, differing)))?;

        for (name, events) in scores.into_sorted().filter(|_| has_scores) {
            let mut keys = events.iter().peekable();
            while keys.peek().is_some() {
                let mut block = vec![SCORES];
                push_slice(name.as_bytes(), &mut block);
                for (key, _) in keys.by_ref().take(SCORES_PER_BLOCK) {
                    block.extend_from_slice(key.map(u64::to_le_bytes).as_flattened());
                }
                sink(0, &block)?;
            }
        }

        Ok(())
    }

    /// Combines the measurements of all buckets.
    pub fn report(&self, ranking: RankingOptions, source: BlockSource<'_>) -> Result<BacktestResult, Abort> {
        let mut all = Measurements::new(self.policy, &ranking, &self.scratch);
        read_blocks(source, |kind, mut block| {
            if kind == JSON {
                let (comparison, differing): (_, u64) = parse(block)?;
                all.comparison.merge(comparison);
                all.differing += differing;
                return Ok(());
            }

            let events = all.scores.events_of(&String::from_utf8_lossy(take_slice(&mut block)));
            while !block.is_empty() {
                events.push_key([(); 5].map(|()| u64::from_le_bytes(take(&mut block))));
            }
            Ok(())
        })?;

        let run = self.run_without_events()?;
        let mut result = run.result(ranking, vec![all]);
        result.warnings.extend(self.survey.warnings.iter().skip(run.warnings().len()).cloned());
        Ok(result)
    }
}
