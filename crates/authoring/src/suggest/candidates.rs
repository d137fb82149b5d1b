//! The values that suggested rules can test: the event's columns, and a standard set of features.
//!
//! Every window uses running totals or a summary, so a suggested rule stays fast for a large merchant.

use crate::names::{Names, quoted_list, rank};
use std::{cell::RefCell, collections::BTreeSet};
use tollgate_analysis::mapping::ROW_ID;
use tollgate_cel::Kind;
use tollgate_learning::sample::Scale;
use tollgate_rules::{Policy, model::OutputField};
use tollgate_schema::{
    catalog::Catalog,
    duration,
    timestamp::MICROS_PER_DAY,
    types::Type,
    value::{Value, parse_boolean},
};

/// The limits on the entities, locations and text columns that features are derived from.
const ENTITIES_MAX: usize = 4;
const LOCATIONS_MAX: usize = 3;
const COMPARED_COLUMNS_MAX: usize = 4;

/// Words in the names of integer columns whose values are codes instead of quantities.
const CODES: &str = "mcc code type category bin zip id country channel bank";

/// Words in the names of columns that it is commonly illegal to decide by.
const PROTECTED: &str = "gender sex race ethnicity religion nationality marital";

/// Words in the names of columns in which a value that is new for a customer is suspicious.
const HABITS: &str = "country device ip city category mcc merchant channel type currency";

/// The purpose of a candidate, in addition to being tested by learned rules.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Role {
    /// It has none.
    Extra,
    /// A generated pack has it as a feature, for training models.
    Standard,
    /// Like `Standard`. Without labels, a rule flags its highest values, but none up to this one.
    Outlier(f32),
}

/// A named value.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) name: String,
    /// The name itself for a column or an existing feature.
    pub(super) expression: String,
    /// A noun phrase for reasons.
    pub(super) description: String,
    pub(super) scale: Scale,
    pub(super) is_boolean: bool,
    pub(super) role: Role,
    /// The column that it derives from, unless that is the amount, the time or a key.
    pub(super) source: Option<String>,
    /// Whether the policy already has it as a feature.
    pub(super) exists: bool,
}

struct Builder<'a> {
    policy: &'a Policy,
    catalog: &'a Catalog,
    names: Names,
    all: Vec<Candidate>,
}

/// Returns the candidates of a policy. Columns that are personal or protected are left out unless `included`.
pub(super) fn find(policy: &Policy, catalog: &Catalog, included: &[String]) -> Vec<Candidate> {
    let Policy { event, sources, logic, .. } = policy;
    let entities = sources.entities.iter().map(|entity| &entity.name);
    let fields = event.fields().iter().map(|field| &field.name);
    let definitions = logic.lets.iter().map(|(name, _)| name);

    // A feature would fill a column with the same name.
    let taken =
        event.names.iter().chain(&event.column_names).chain(fields).chain(entities).chain(definitions);
    let mut builder = Builder { policy, catalog, names: taken.cloned().collect(), all: Vec::new() };

    builder.amount_and_time();
    builder.columns(included);
    builder.distances();

    // Times that were made up from row numbers give no meaningful hours, ages or windows.
    if policy.import.columns.get(&event.names[event.time]).is_some_and(|header| header == ROW_ID) {
        builder.all.retain(|it| !it.expression.starts_with("now.") && !it.expression.starts_with("(now "));
    } else {
        for entity in 0..sources.entities.len().min(ENTITIES_MAX) {
            builder.windows(entity);
        }
    }

    builder.existing_features();
    builder.all
}

impl Builder<'_> {
    /// Adds a number, under the name of the policy's feature with this expression if it has one.
    fn add(&mut self, name: &str, description: String, expression: String, role: Role) -> &mut Candidate {
        let logic = &self.policy.logic;
        let is_feature = |name: &str| logic.features.iter().any(|feature| feature.name == name);
        let existing = logic.lets.iter().find(|(name, text)| *text == expression && is_feature(name));
        let name = match existing {
            Some((name, _)) => name.clone(),
            None if expression == name => expression.clone(),
            None => self.names.add(name.trim_start_matches("by_")),
        };

        self.all.push_mut(Candidate {
            name,
            expression,
            description,
            scale: Scale::Number,
            is_boolean: false,
            role,
            source: None,
            exists: existing.is_some(),
        })
    }

    fn type_of(&self, value: usize) -> Type {
        self.policy.event.type_of(OutputField::Value(value))
    }

    fn is_personal(&self, value: usize) -> bool {
        let event = &self.policy.event;
        let columns = &self.catalog.table(event.table).columns;
        event.tokens.contains(&value) || event.column_of(value).is_some_and(|column| columns[column].personal)
    }

    /// Returns the size of the amount in the event, or in a `row` such as `e.`.
    fn amount(&self, row: &str) -> Option<String> {
        let event = &self.policy.event;
        let money = event.money?;
        let amount = format!("{row}{}", event.names[money]);
        let is_signed = event.bounds.get(money).is_none_or(|bounds| bounds.check(&Value::BigInt(-1)).is_ok());
        Some(if is_signed { format!("math.abs({amount})") } else { amount })
    }

    fn amount_and_time(&mut self) {
        if let Some((money, amount)) = self.policy.event.money.zip(self.amount("")) {
            let column = &self.policy.event.names[money];
            let name = if amount == *column { column.clone() } else { format!("absolute_{column}") };
            self.add(&name, "the amount".into(), amount, Role::Outlier(0.0));
        }

        self.add("hour_of_day", "the hour in UTC".into(), "now.getHours()".into(), Role::Standard);
        self.add("day_of_week", "the day of the week".into(), "now.getDayOfWeek()".into(), Role::Standard);
    }

    /// Returns the indexes of the event's values that have no role.
    fn ordinary_values(&self) -> Vec<usize> {
        let Policy { event, sources, .. } = self.policy;
        let keys = sources.entities.iter().map(|entity| entity.value);
        let special = Vec::from_iter(keys.chain(event.id).chain(event.money).chain([event.time, event.home]));
        (0..event.names.len()).filter(|value| !special.contains(value)).collect()
    }

    fn columns(&mut self, included: &[String]) {
        for value in self.ordinary_values() {
            let name = &self.policy.event.names[value];
            if (self.is_personal(value) || rank(name, PROTECTED).is_some()) && !included.contains(name) {
                continue;
            }

            let column_type = self.type_of(value);
            let candidate = match Kind::from_type(column_type) {
                Kind::Binary | Kind::Duration => continue,
                Kind::Time => {
                    let expression = format!("(now - {name}).getHours()");
                    let description = format!("the time since {name} in hours");
                    self.add(&format!("hours_since_{name}"), description, expression, Role::Standard)
                }
                kind => {
                    let is_code = kind == Kind::Integer && rank(name, CODES).is_some();
                    let candidate = self.add(name, name.clone(), name.clone(), Role::Standard);
                    candidate.is_boolean = kind == Kind::Bool;
                    if is_code || matches!(kind, Kind::Text | Kind::Bool) {
                        candidate.scale = Scale::Category;
                    }
                    candidate
                }
            };
            candidate.source = Some(name.clone());
        }
    }

    /// Adds the distance between each two locations, which are columns such as `home_lat` and `home_long`.
    fn distances(&mut self) {
        let names = &self.policy.event.names;
        let is_number = |value: &usize| matches!(self.type_of(*value), Type::Float | Type::Decimal);
        let numbers = Vec::from_iter((0..names.len()).filter(is_number).map(|value| &names[value]));
        let with_word = |words: &'static str| {
            numbers.iter().filter_map(move |name| {
                let (coordinate, place): (Vec<_>, Vec<_>) =
                    name.split('_').partition(|word| words.split(' ').any(|known| known == *word));
                (coordinate.len() == 1).then(|| (place.join("_"), *name))
            })
        };

        let locations = with_word("lat latitude").filter_map(|(place, latitude)| {
            let (_, longitude) = with_word("lon long lng longitude").find(|(other, _)| *other == place)?;
            let place = if place.is_empty() { "location".to_owned() } else { place };
            Some((place, format!("{latitude}, {longitude}")))
        });
        let locations = Vec::from_iter(locations.take(LOCATIONS_MAX));

        for (index, (first, from)) in locations.iter().enumerate() {
            for (second, to) in &locations[index + 1..] {
                let description = format!("the distance between {first} and {second} in km");
                let expression = format!("distance_km({from}, {to})");
                self.add(&format!("km_{first}_{second}"), description, expression, Role::Standard);
            }
        }
    }

    fn windows(&mut self, index: usize) {
        let Policy { event, sources, .. } = self.policy;
        let entity = &sources.entities[index];
        let history = entity.histories.iter().position(|history| history.table == event.table);
        let Some(history) = history.filter(|_| event.id != Some(entity.value)) else { return };
        let Some(time) = event.column_of(event.time).map(|column| &event.column_names[column]) else {
            return;
        };
        if self.policy.event_path(self.catalog, index).is_none() {
            return;
        }

        let name = &entity.name;
        let owner = format!("this {}", name.trim_start_matches("by_").trim_start_matches("source_"));
        let retention_us = self.policy.retention_us(self.catalog, &entity.histories[history]);
        let history = format!("{name}.{}", entity.history_names[history]);

        let too_long = RefCell::new(BTreeSet::new());
        let within = |span: &str| {
            let window = format!("{history}.within(\"{span}\")");
            if retention_us
                .is_some_and(|ttl_us| duration::parse_us(span).is_ok_and(|span_us| span_us > ttl_us))
            {
                too_long.borrow_mut().insert(window.clone());
            }
            window
        };

        for span in ["1h", "1d", "7d", "30d"] {
            let role = if span == "1d" { Role::Outlier(2.0) } else { Role::Standard };
            let description = format!("the number of events of {owner} in {span}");
            self.add(&format!("{name}_count_{span}"), description, format!("{}.size()", within(span)), role);
        }

        let description = format!("the time since the last event of {owner} in minutes");
        let expression = format!("(now - {}.map(e, e.{time}).max()).getMinutes()", within("30d"));
        self.add(&format!("{name}_idle_minutes"), description, expression, Role::Extra);

        if let Some((amount, past)) = self.amount("").zip(self.amount("e.")) {
            let aggregate = |span, function| format!("{}.map(e, {past}).{function}()", within(span));
            let role = if index == 0 { Role::Standard } else { Role::Extra };
            for (span, function, noun) in
                [("1d", "sum", "total"), ("2d", "max", "largest"), ("30d", "avg", "average")]
            {
                let description = format!("the {noun} amount of {owner} in {span}");
                self.add(&format!("{name}_{function}_{span}"), description, aggregate(span, function), role);
            }

            let description = format!("the amount relative to the 30-day median of {owner}");
            let expression = format!("double({amount}) / {}", aggregate("30d", "median"));
            let role = if index == 0 { Role::Outlier(3.0) } else { Role::Extra };
            self.add(&format!("{name}_amount_ratio"), description, expression, role);

            if index == 0 {
                let description = format!("the largest amount of {owner} in 7d relative to their median");
                let expression =
                    format!("double({}) / {}", aggregate("7d", "max"), aggregate("30d", "median"));
                self.add(&format!("{name}_peak_ratio"), description, expression, Role::Extra);
            }
        }

        self.variety(index, &owner, &within);
        self.known_fraud(name, &owner, time, &within);

        // The compiler rejects a window that is longer than the TTL.
        let too_long = too_long.into_inner();
        self.all.retain(|candidate| too_long.iter().all(|window| !candidate.expression.contains(window)));
    }

    /// Adds the number of other keys that an entity was seen with, and how familiar the event's values are.
    fn variety(&mut self, index: usize, owner: &str, within: &dyn Fn(&str) -> String) {
        let Policy { event, sources, .. } = self.policy;
        let name = &sources.entities[index].name;
        let keys = sources.entities.iter().take(ENTITIES_MAX).map(|entity| entity.value);
        let keys = Vec::from_iter(keys.filter(|key| *key != sources.entities[index].value));

        for key in keys.iter().map(|key| &event.names[*key]) {
            let description = format!("the number of {key} values of {owner} in 7d");
            let expression = format!("{}.map(e, e.{key}).distinct().size()", within("7d"));
            self.add(&format!("{name}_distinct_{key}_7d"), description, expression, Role::Extra);
        }
        if index > 0 {
            return;
        }

        let is_habit = |value: &usize| {
            let is_discrete = matches!(Kind::from_type(self.type_of(*value)), Kind::Text | Kind::Integer);
            is_discrete && event.column_of(*value).is_some() && rank(&event.names[*value], HABITS).is_some()
        };
        let habits =
            Vec::from_iter(self.ordinary_values().into_iter().filter(is_habit).take(COMPARED_COLUMNS_MAX));

        for value in keys.iter().chain(&habits) {
            let column = &event.names[*value];
            let description = format!("the number of events of {owner} with this {column} in 30d");
            let expression = format!("{}.filter(e, e.{column} == {column}).size()", within("30d"));
            let candidate =
                self.add(&format!("{name}_same_{column}_30d"), description, expression, Role::Extra);
            candidate.source = habits.contains(value).then(|| column.clone());
        }
    }

    /// Returns the condition that the row `e` is labeled as fraud.
    fn fraud_condition(&self) -> Option<String> {
        let event = &self.policy.event;
        let (name, column) = event.label.and(event.label_columns.first())?;
        match Kind::from_type(self.catalog.table(event.table).columns[*column].column_type) {
            Kind::Text => Some(format!("e.{name} in {}", quoted_list(&event.fraud))),
            Kind::Bool => {
                Some(format!("e.{name} == {}", event.fraud.iter().find_map(|it| parse_boolean(it))?))
            }
            Kind::Integer => {
                let numbers =
                    Vec::from_iter(event.fraud.iter().filter_map(|label| label.parse::<i64>().ok()));
                (!numbers.is_empty()).then(|| format!("e.{name} in {numbers:?}"))
            }
            _ => None,
        }
    }

    fn known_fraud(&mut self, name: &str, owner: &str, time: &str, within: &dyn Fn(&str) -> String) {
        let Some(is_fraud) = self.fraud_condition() else { return };
        let delay_us = self.policy.label_delay_us().unwrap_or(0);
        let delay_days = (delay_us + MICROS_PER_DAY - 1) / MICROS_PER_DAY;

        // Each window ends with `days` whose labels have all arrived.
        let span = |days: i64| format!("{}d", delay_days + days);
        let frauds = |days| format!("{}.filter(e, {is_fraud})", within(&span(days)));
        let mature = |days| match delay_days {
            0 => within(&span(days)),
            _ => format!("{}.older_than(\"{delay_days}d\")", within(&span(days))),
        };

        for days in [7, 30] {
            let description = format!("the known fraud of {owner} in {}", span(days));
            let expression = format!("{}.size()", frauds(days));
            self.add(&format!("{name}_frauds_{}", span(days)), description, expression, Role::Standard);
        }
        for days in [2, 7] {
            let description = format!("the fraud rate of {owner} in the last {days} days with labels");
            let expression = format!("double({0}.filter(e, {is_fraud}).size()) / {0}.size()", mature(days));
            self.add(&format!("{name}_fraud_rate_{days}d"), description, expression, Role::Standard);
        }

        let time_of = |events: String, function| format!("{events}.map(e, e.{time}).{function}()");
        for (function, which) in [("min", "first"), ("max", "last")] {
            let description = format!("the time since the {which} known fraud of {owner} in days");
            let expression = format!("(now - {}).getHours() / 24", time_of(frauds(30), function));
            self.add(&format!("{name}_days_since_{which}_fraud"), description, expression, Role::Extra);
        }

        let description = format!("the last labeled event of {owner} was fraud");
        let expression = format!("{} >= {}", time_of(frauds(30), "max"), time_of(mature(30), "max"));
        let candidate = self.add(&format!("{name}_last_was_fraud"), description, expression, Role::Extra);
        candidate.scale = Scale::Category;
        candidate.is_boolean = true;
    }

    /// Adds the policy's own features, except strings, which can be personal.
    fn existing_features(&mut self) {
        for feature in &self.policy.logic.features {
            let is_boolean = feature.kind == Kind::Bool;
            let is_usable = is_boolean || matches!(feature.kind, Kind::Integer | Kind::Decimal | Kind::Float);
            let is_column = self.policy.event.names.contains(&feature.name);
            if is_usable && !is_column && self.all.iter().all(|candidate| candidate.name != feature.name) {
                self.all.push(Candidate {
                    name: feature.name.clone(),
                    expression: feature.name.clone(),
                    description: feature.name.clone(),
                    scale: if is_boolean { Scale::Category } else { Scale::Number },
                    is_boolean,
                    role: Role::Extra,
                    source: Some(feature.name.clone()),
                    exists: true,
                });
            }
        }
    }
}
