//! Runs one task of a backtest or export on a cluster. `python/tollgate/spark` is the caller.
//!
//! The input is a line of JSON with a `Request`, followed by an Arrow stream, and the output is an Arrow
//! stream. Apart from the events that `prepare` reads and the training set that `export` writes, a row is a
//! bucket and a block of [`distributed`](tollgate_analysis::offline::distributed). A result for the caller is
//! a single block of JSON.

use crate::{load::write_text, offline::OfflinePack, scratch::FileScratch};
use anyhow::{Context, Result, anyhow, bail, ensure};
use serde::Deserialize;
use serde_json::json;
use std::{
    collections::BTreeMap,
    io::{BufRead, Write},
    path::Path,
    rc::Rc,
};
use tollgate_analysis::{
    RankingOptions,
    mapping::{ColumnMapping, ROW_ID},
    offline::distributed::{BlockSink, BlockSource, Job, Survey},
    training::TrainingSet,
};
use tollgate_formats::columnar::{ArrowReader, ColumnarFormat, ColumnarWriter, Field, FieldType};
use tollgate_procedures::Abort;
use tollgate_rules::{
    compile::batch_plan::BatchPlan,
    formats::tokens::TokenKey,
    model::{ImportDefaults, NumberFormat},
};
use tollgate_schema::{duration, lake, value::Value};
use tollgate_storage::tier::DiskError;

/// The version that all processes of a run must have.
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The size at which a sort moves to a file. Most buckets fit.
const BUFFER_BYTES: usize = 64 << 20;

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Step {
    Plan,
    Prepare,
    Deduplicate,
    Survey,
    Route,
    Observe(usize),
    Export,
    Measure,
    Report,
}

/// A step and the options of its run.
#[derive(Deserialize)]
struct Request {
    step: Step,
    policy: Option<String>,
    /// The names of all columns of the input.
    headers: Vec<String>,
    columns: BTreeMap<String, String>,
    label_column: Option<String>,
    label_time: Option<String>,
    label_delay: Option<String>,
    arrival_time: Option<String>,
    time_format: Option<String>,
    order_by: Option<Vec<String>>,
    since_us: Option<i64>,
    until_us: Option<i64>,
    buckets: std::num::NonZeroU16,
    recorded_actions: bool,
    /// The options of a backtest, or `None` for an export.
    ranking: Option<RankingOptions>,
    has_scores: bool,
    /// The secret of the tokens, which only `prepare` receives.
    secret: Option<String>,
    survey: Option<Survey>,
}

/// The columns of the input that `prepare` receives, and their meaning.
struct Input {
    mapping: ColumnMapping,
    /// The indexes of the columns among the headers.
    used: Vec<usize>,
    /// The indexes of the columns that order events with equal timestamps.
    order: Vec<usize>,
}

impl Request {
    fn read(input: &mut impl BufRead) -> Result<Request> {
        let mut line = String::new();
        input.read_line(&mut line)?;
        let request: serde_json::Value = serde_json::from_str(&line).context("invalid task")?;

        let version = request["version"].as_str().unwrap_or_default();
        ensure!(
            version == VERSION,
            "the tollgate executable has version {VERSION}, but the Python package has version {version}; \
             install the same version on the driver and on all executors"
        );
        serde_json::from_value(request).context("invalid option")
    }

    fn label_delay_us(&self) -> Result<Option<i64>> {
        self.label_delay.as_deref().map(duration::parse_us).transpose().context("invalid label_delay")
    }

    fn input(&self, pack: &OfflinePack) -> Result<Input> {
        let policy = pack.policy(self.policy.as_deref())?;
        let overrides = ImportDefaults {
            label_column: self.label_column.clone(),
            label_time: self.label_time.clone(),
            label_delay_us: self.label_delay_us()?,
            arrival_time: self.arrival_time.clone(),
            time_format: self.time_format.clone(),
            number_format: Some(NumberFormat::Plain),
            columns: self.columns.clone(),
            ..ImportDefaults::default()
        };

        let options = policy.import.with(&overrides);
        let arrival = options.arrival_time.iter().map(|header| ("arrival_time", header));
        let mut headers = options.columns.iter().map(|(name, header)| (name.as_str(), header)).chain(arrival);
        if let Some((name, _)) = headers.find(|(_, header)| *header == ROW_ID) {
            bail!("{name} cannot come from {ROW_ID}, because a DataFrame has no row numbers; add a column");
        }

        let registry = &pack.registry;
        let mapping =
            ColumnMapping::new(policy, registry.policies(), registry.catalog(), &self.headers, &overrides)?;
        let find = |name: &str| self.headers.iter().position(|header| header == name);
        let order: Vec<usize> = match &self.order_by {
            Some(names) => {
                ensure!(names.len() <= 2, "order_by has {} columns; the limit is 2", names.len());
                let indexes = names.iter().map(|name| find(name).ok_or(name));
                let error = |name| anyhow!("cannot order by {name}: the input has no such column");
                indexes.collect::<Result<_, _>>().map_err(error)?
            }
            None => [lake::TIME, lake::OFFSET].into_iter().filter_map(find).collect(),
        };

        let mut used = Vec::from_iter(mapping.used_columns().chain(order.iter().copied()));
        used.sort_unstable();
        used.dedup();
        Ok(Input { mapping, used, order })
    }
}

/// Runs the task that `input` describes, for the pack in `directory`.
pub fn run(directory: &Path, mut input: impl BufRead, output: impl Write + Send) -> Result<()> {
    let mut request = Request::read(&mut input)?;
    let pack = OfflinePack::read(directory)?;
    let policy = pack.policy(request.policy.as_deref())?;
    let catalog = pack.registry.catalog();
    let columns = request.input(&pack)?;

    let plan = match BatchPlan::new(policy, catalog, request.recorded_actions) {
        Ok(plan) => plan,
        Err(error) => {
            let refusal = json!({ "refusal": error.to_string(), "reads_actions": error.reads_actions });
            return write_blocks(output, |sink| Ok(sink(0, refusal.to_string().as_bytes())?));
        }
    };

    let job = Job {
        policy,
        policies: pack.registry.policies(),
        catalog,
        plan: &plan,
        period: request.since_us.unwrap_or(i64::MIN)..request.until_us.unwrap_or(i64::MAX),
        label_delay_us: request.label_delay_us()?,
        has_made_up_dates: columns.mapping.has_made_up_dates(),
        buckets: request.buckets.get().into(),
        scratch: Rc::new(FileScratch { buffer_bytes: BUFFER_BYTES }),
        survey: request.survey.take().unwrap_or_default(),
    };

    let mut rows = ArrowReader::open(input)?;
    DiskError::catch(|| match request.step {
        Step::Plan => write_blocks(output, |sink| Ok(sink(0, &describe(&job, &pack, &request, &columns)?)?)),
        Step::Prepare => write_blocks(output, |sink| prepare(&job, &request, &columns, rows, sink)),
        _ => {
            let mut row = Vec::new();
            let mut source = || {
                let has_row = rows.read(&mut row).map_err(abort)?;
                match row.pop().filter(|_| has_row) {
                    Some(Value::Varbinary(block)) => Ok(Some(block)),
                    Some(_) => Err(Abort::user("the last column of the input must have blocks")),
                    None => Ok(None),
                }
            };
            process_blocks(job, request, &mut source, output)
        }
    })?
}

fn abort(error: impl ToString) -> Abort {
    Abort::user(error.to_string())
}

fn write_blocks(output: impl Write + Send, work: impl FnOnce(BlockSink<'_>) -> Result<()>) -> Result<()> {
    let fields = [Field::new("bucket", FieldType::Integer), Field::new("block", FieldType::Binary)];
    let mut writer = ColumnarWriter::new(ColumnarFormat::Arrow, fields, output)?;
    work(&mut |bucket, block| writer.push_values(&[Value::Integer(bucket), block.into()]).map_err(abort))?;
    writer.finish()?;
    Ok(())
}

fn fields_of(set: &TrainingSet<'_>) -> Vec<Field> {
    set.columns.iter().map(|(name, column_type)| Field::new(name, *column_type)).collect()
}

/// Returns the JSON from which the caller builds its stages.
fn describe(job: &Job<'_>, pack: &OfflinePack, request: &Request, input: &Input) -> Result<Vec<u8>> {
    let fields = match &request.ranking {
        Some(ranking) => ranking.check(&[job.policy]).map(|()| Vec::new())?,
        None => fields_of(&TrainingSet::new(job.policy)?),
    };

    let is_feature = |name: &str| job.policy.logic.features.iter().any(|feature| feature.name == name);
    let fields = fields.iter().map(|Field { name, field_type }| {
        json!({ "name": name, "type": format!("{field_type:?}"), "is_feature": is_feature(name) })
    });

    Ok(serde_json::to_vec(&json!({
        "files": pack.files,
        "stages": job.plan.stages.len(),
        "used_columns": input.used,
        "fields": Vec::from_iter(fields),
        "warnings": input.mapping.warnings,
    }))?)
}

fn prepare(
    job: &Job<'_>,
    request: &Request,
    Input { mapping, used, order }: &Input,
    mut rows: ArrowReader<impl BufRead>,
    sink: BlockSink<'_>,
) -> Result<()> {
    let key = TokenKey::for_files(request.secret.as_deref().unwrap_or_default().as_bytes())?;
    let indexes = Vec::from_iter((0..request.headers.len()).map(|column| used.binary_search(&column).ok()));
    let mut preparation = job.prepare(sink);
    let mut texts = vec![String::new(); used.len()];
    let mut has_value = vec![false; used.len()];
    let mut row = Vec::new();
    let mut buffer = Vec::new();

    while rows.read(&mut row)? {
        for (index, (value, column_type)) in row.iter().zip(&rows.types).enumerate() {
            has_value[index] = write_text(value, *column_type, &mut texts[index])?;
        }

        let mut rank = None;
        for (part, index) in order.iter().filter_map(|column| indexes[*column]).enumerate() {
            rank.get_or_insert([0; 2])[part] = match row[index] {
                Value::BigInt(number) | Value::Timestamp(number) => number,
                Value::Null => i64::MIN,
                _ => bail!("the columns of order_by must have integer or timestamp types"),
            };
        }

        let cell = |column: usize| indexes[column].filter(|it| has_value[*it]).map(|it| texts[it].as_str());
        if let Some(other) = mapping.other_policy(cell) {
            bail!(
                "the input has events of {other}, which are part of the histories of {}; use one process \
                 (`tollgate rules backtest --events` or `export --events`), or filter on {} to ignore them",
                job.policy.id.full_name,
                lake::POLICY
            );
        }

        match mapping.read(job.policy, Some(&key), 0, cell, std::mem::take(&mut buffer)) {
            Ok(event) => {
                preparation.add(&event, rank)?;
                buffer = event.values;
            }
            Err(reason) => preparation.input.reject(reason.to_string()),
        }
    }

    preparation.input.token_keys.extend(key.first_id().map(|id| id.0));
    Ok(preparation.finish()?)
}

fn process_blocks(
    job: Job<'_>,
    request: Request,
    source: BlockSource<'_>,
    output: impl Write + Send,
) -> Result<()> {
    if request.step == Step::Export {
        let set = TrainingSet::new(job.policy)?;
        let mut writer = ColumnarWriter::new(ColumnarFormat::Arrow, fields_of(&set), output)?;
        job.export(&set, source, &mut |row| writer.push_values(row).map_err(abort))?;
        writer.finish()?;
        return Ok(());
    }

    let ranking = request.ranking.unwrap_or_default();
    write_blocks(output, |sink| {
        Ok(match request.step {
            Step::Deduplicate => job.deduplicate(source, sink),
            Step::Survey => sink(0, &serde_json::to_vec(&job.survey(source)?)?),
            Step::Route => job.route(source, sink),
            Step::Observe(stage) => job.observe(stage, source, sink),
            Step::Measure => job.measure(&ranking, request.has_scores, source, sink),
            Step::Report => sink(0, &serde_json::to_vec(&job.report(ranking, source)?)?),
            Step::Plan | Step::Prepare | Step::Export => unreachable!("these steps were handled earlier"),
        }?)
    })
}
