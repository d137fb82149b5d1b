//! The result of a drift comparison.

use super::variables::Variable;
use serde::Serialize;
use tollgate_learning::drift::{Bin, Shift};
use tollgate_rules::{
    Policy,
    model::{Ruleset, iso},
};
use utoipa::ToSchema;

/// The drift of a policy's variables.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DriftReport {
    pub pack: String,
    pub policy: String,
    /// The time of the comparison.
    pub as_of: String,
    #[serde(skip)]
    pub as_of_us: i64,
    pub recent: DriftPeriod,
    /// The baseline periods, newest first.
    pub baselines: Vec<DriftPeriod>,
    /// The reasons that the comparison is incomplete.
    pub warnings: Vec<String>,
    /// The variables in order of status, and then of descending PSI.
    pub variables: Vec<DriftVariable>,
    /// The versions of the pack that made the sampled decisions.
    #[serde(skip)]
    pub rulesets: Vec<Ruleset>,
}

/// A period of whole hours and its sample.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct DriftPeriod {
    pub from: String,
    /// The end of the period, exclusive.
    pub to: String,
    /// The number of decisions and imported events, including those that have expired since.
    pub decisions: i64,
    /// The size of the sample.
    pub sampled: usize,
    /// The number of imported events in the sample. They have fields, but no features or scores.
    pub imported: usize,
}

/// The source of a variable: the policy's score, a model's score, a feature or a field of the event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DriftKind {
    Score,
    Model,
    Feature,
    Field,
}

/// The result for one variable. A `volatile` variable differs, but it also does between all baselines. A
/// `changed` variable is not compared, because it is new or redefined.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DriftStatus {
    Drifted,
    Volatile,
    Stable,
    Changed,
    TooLittleData,
}

/// The drift of one variable.
#[derive(Clone, Debug, Serialize, ToSchema)]
pub struct DriftVariable {
    pub name: String,
    pub kind: DriftKind,
    pub status: DriftStatus,
    /// The population stability index, or null if the variable was not compared.
    pub psi: Option<f64>,
    /// The index from which the variable has drifted. It is higher for smaller samples.
    pub threshold: Option<f64>,
    /// The position in `baselines` of the period that the variable was compared with.
    pub baseline: Option<usize>,
    /// The histogram, or null if it is masked.
    pub bins: Option<Vec<DriftBin>>,
}

/// A range of numbers, a category or the missing values. A bin that is none of these holds all other values.
#[derive(Clone, Debug, Default, Serialize, ToSchema)]
pub struct DriftBin {
    /// The exclusive lower bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub above: Option<f64>,
    /// The inclusive upper bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub up_to: Option<f64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub category: Option<String>,
    pub missing: bool,
    /// The number of sampled decisions in the baseline.
    pub baseline: usize,
    /// The number of sampled decisions in the recent period.
    pub recent: usize,
}

impl DriftReport {
    pub(super) fn new(policy: &Policy, now_us: i64) -> DriftReport {
        let mut warnings = Vec::new();
        if policy.event.stores_flagged_only {
            warnings.push(format!(
                "drift is not measured for {}, because it stores only flagged decisions, which do not \
                 represent all events",
                policy.id.full_name
            ));
        }

        DriftReport {
            pack: policy.id.pack.clone(),
            policy: policy.id.name.clone(),
            as_of: iso(now_us),
            as_of_us: now_us,
            recent: DriftPeriod::default(),
            baselines: Vec::new(),
            warnings,
            variables: Vec::new(),
            rulesets: vec![policy.id.ruleset],
        }
    }

    /// Returns the variables that have a status.
    pub fn with_status(&self, status: DriftStatus) -> impl Iterator<Item = &DriftVariable> {
        self.variables.iter().filter(move |variable| variable.status == status)
    }
}

impl DriftKind {
    pub fn label(self) -> &'static str {
        match self {
            DriftKind::Score => "score",
            DriftKind::Model => "model",
            DriftKind::Feature => "feature",
            DriftKind::Field => "field",
        }
    }
}

impl DriftStatus {
    /// All statuses with their serialized names.
    pub const LABELS: [(DriftStatus, &str); 5] = [
        (DriftStatus::Drifted, "drifted"),
        (DriftStatus::Volatile, "volatile"),
        (DriftStatus::Stable, "stable"),
        (DriftStatus::Changed, "changed"),
        (DriftStatus::TooLittleData, "too_little_data"),
    ];
}

impl DriftVariable {
    /// Creates the result of a variable. `closest` is the index of its baseline and the shift from it.
    pub(super) fn new(variable: &Variable, status: DriftStatus, closest: Option<(usize, &Shift)>) -> Self {
        let (baseline, shift) = closest.unzip();
        DriftVariable {
            name: variable.name.clone(),
            kind: variable.kind,
            status,
            psi: shift.map(|shift| shift.psi),
            threshold: shift.map(|shift| shift.threshold),
            baseline,
            bins: Some(shift.iter().flat_map(|shift| &shift.bins).map(DriftBin::new).collect()),
        }
    }
}

impl DriftBin {
    fn new((bin, [baseline, recent]): &(Bin, [usize; 2])) -> DriftBin {
        let counts = DriftBin { baseline: *baseline, recent: *recent, ..DriftBin::default() };
        match bin {
            Bin::Range(above, up_to) => DriftBin { above: *above, up_to: *up_to, ..counts },
            Bin::Category(category) => DriftBin { category: Some(category.to_string()), ..counts },
            Bin::Other => counts,
            Bin::Missing => DriftBin { missing: true, ..counts },
        }
    }
}
