//! Derives the event table, its computed inputs and its entities from the columns of a file and their roles.

use super::{
    counted,
    profile::{FileProfile, Profile},
    roles::{LABEL_DELAY_DEFAULT_US, Roles, fraud_values},
};
use crate::names::Names;
use std::collections::BTreeSet;
use tollgate_analysis::mapping::{ROW_ID, TIME_JOINER};
use tollgate_schema::types::{TEXT, Type};

const PERSONAL: &str = "email phone address street ip iban dob birth ssn first_name last_name full_name \
    customer_name card_name cardholder";

#[derive(Clone)]
pub(super) struct Column {
    pub(super) name: String,
    pub(super) column_type: Type,
    pub(super) is_required: bool,
    /// Whether some rows of the file lack a value.
    pub(super) has_gaps: bool,
    pub(super) is_personal: bool,
    /// Whether the type is `TOKEN`, in which case `column_type` is that of the numbers.
    pub(super) is_token: bool,
    /// The entry in `[import.columns]`.
    pub(super) header: Option<String>,
    /// The expression in `[event.inputs]`.
    pub(super) input: Option<String>,
}

impl Column {
    fn new(name: String, column_type: Type, header: Option<&str>) -> Column {
        let header = header.map(String::from);
        Column {
            name,
            column_type,
            is_required: false,
            has_gaps: false,
            is_personal: false,
            is_token: false,
            header,
            input: None,
        }
    }
}

pub(super) struct Design {
    pub(super) file: FileProfile,
    pub(super) roles: Roles,
    pub(super) id: Column,
    pub(super) time: Column,
    /// The name and key of each entity.
    pub(super) entities: Vec<(String, Column)>,
    pub(super) amount: Option<Column>,
    /// The name of the column with the currency of each amount.
    pub(super) currency_column: Option<String>,
    others: Vec<Column>,
    /// The fields that are accepted but never stored.
    pub(super) discarded: Vec<Column>,
    pub(super) names: Names,
    /// The time that labels take, according to the column of label times.
    pub(super) measured_delay_us: Option<i64>,
    pub(super) warnings: Vec<String>,
}

/// The file's columns, from which those with a role are removed one by one.
struct Builder<'a> {
    file: &'a FileProfile,
    roles: &'a Roles,
    columns: Vec<Option<Column>>,
    names: Names,
    warnings: Vec<String>,
}

impl Design {
    pub(super) fn new(file: FileProfile, roles: Roles) -> Design {
        let mut builder = Builder {
            file: &file,
            roles: &roles,
            columns: Vec::new(),
            names: Names::default(),
            warnings: Vec::new(),
        };
        builder.columns = (0..file.columns.len()).map(|index| builder.column(index)).collect();

        let id = match roles.id {
            Some(index) => builder.take(index, file.columns[index].key_type()),
            None => Column::new(builder.names.add("event_id"), TEXT, Some(ROW_ID)),
        };
        let id = Column { is_required: true, is_personal: false, ..id };
        let time = Column { is_required: true, is_personal: false, ..builder.time() };
        let entities: Vec<_> = roles.entities.iter().map(|index| builder.entity(*index, &id.name)).collect();
        let amount = roles.amount.map(|index| builder.amount(index));
        let currency_column = roles.currency_column.map(|index| builder.source(index, TEXT));
        let discarded: Vec<_> =
            (0..file.columns.len()).filter_map(|index| builder.discarded(index)).collect();
        let others: Vec<_> = (0..file.columns.len()).filter_map(|index| builder.other(index)).collect();

        let Builder { names, mut warnings, .. } = builder;
        if file.malformed_rows > 0 {
            warnings.push(format!("skipped {}", counted(file.malformed_rows, "malformed row")));
        }
        warnings.extend(file.number_warning.clone());
        warnings.extend(roles.warnings.iter().cloned());
        if entities.is_empty() && !roles.time.is_empty() {
            let remedy = roles.style.instruction("entities");
            warnings.push(format!("without an entity, rules cannot read earlier events; {remedy}"));
        }

        Design {
            file,
            roles,
            id,
            time,
            entities,
            amount,
            currency_column,
            others,
            discarded,
            names,
            measured_delay_us: None,
            warnings,
        }
    }

    pub(super) fn ignore_label_times(&mut self) {
        self.measured_delay_us = None;
        self.roles.label_time = None;
        self.roles.label_delay_us.get_or_insert(LABEL_DELAY_DEFAULT_US);
    }

    /// Returns the spellings of NULL that occur in string columns. Other types recognize them all.
    pub(super) fn nulls(&self) -> Vec<String> {
        let mut nulls = BTreeSet::new();
        for (index, column) in self.file.columns.iter().enumerate() {
            let is_key = self.roles.entities.contains(&index) || self.roles.label == Some(index);
            if is_key || column.value_type() == TEXT {
                // NA is also Namibia, and None can be a category.
                let markers = column.null_markers.iter();
                nulls.extend(markers.filter(|marker| is_key || !["NA", "None"].contains(&marker.as_str())));
            }
        }

        nulls.into_iter().cloned().collect()
    }

    /// Returns the file's fraud labels, and the default ones unless the file gives them another meaning.
    pub(super) fn fraud_labels(&self) -> Vec<String> {
        let mut fraud = self.roles.fraud.clone();
        let labels = self.roles.label.and_then(|index| self.file.columns[index].categories());

        // pandas writes `True` and `1.0` for labels that clients send as `true` and `1`.
        let sent = self.roles.fraud.iter().filter_map(|label| {
            if label.eq_ignore_ascii_case("true") { Some("true") } else { label.strip_suffix(".0") }
        });
        for label in sent.chain(["fraud", "chargeback"]).map(String::from) {
            if !fraud.contains(&label) && labels.is_none_or(|all| !all.contains_key(&label)) {
                fraud.push(label);
            }
        }

        fraud
    }

    /// Returns the columns in table order, without those for the decision and the label.
    pub(super) fn columns(&self) -> impl Iterator<Item = &Column> {
        let keys = self.entities.iter().map(|(_, key)| key);
        [&self.id, &self.time].into_iter().chain(keys).chain(&self.amount).chain(&self.others)
    }
}

impl Builder<'_> {
    fn column(&mut self, index: usize) -> Option<Column> {
        let profile = &self.file.columns[index];
        let is_time_part = self.roles.has_derived_time() && self.roles.time.contains(&index);
        if is_time_part || [self.roles.label, self.roles.label_time].contains(&Some(index)) {
            return None;
        }

        let unnamed = format!("column_{}", index + 1);
        let name = self.names.add(if profile.name.is_empty() { &unnamed } else { &profile.name });
        let is_token = profile.holds_card_numbers();
        let is_personal = is_token
            || profile.is_named(PERSONAL) && !profile.is_named("country domain")
            || ["name", "first", "last"].contains(&name.as_str());

        // Other timestamps tend to have the format of the event time.
        let is_time = self.roles.time.len() == 1
            && profile.numbers == 0
            && profile.formats.iter().any(|format| {
                Some(&format.pattern) == self.roles.time_format.as_ref() && format.count == profile.present
            });
        let column_type = if is_time { Type::Timestamp } else { profile.value_type() };

        let input = if is_token { card_normalizer(profile, &name) } else { None };
        let has_gaps = profile.present < self.file.rows;
        Some(Column {
            has_gaps,
            is_personal,
            is_token,
            input,
            ..Column::new(name, column_type, Some(&profile.header))
        })
    }

    /// Takes a column that must not be stored.
    fn discarded(&mut self, index: usize) -> Option<Column> {
        let profile = &self.file.columns[index];
        let column = self.columns[index].take_if(|_| profile.holds_authentication_data())?;
        self.warnings.push(format!(
            "{} holds security codes, PINs or track data, which must not be stored; the policy discards it",
            profile.header
        ));

        // A numeric field accepts both numbers and strings in JSON.
        let is_numeric = profile.present > 0 && profile.numbers == profile.present && profile.bytes_max <= 12;
        Some(Column { column_type: if is_numeric { profile.number_type(false) } else { TEXT }, ..column })
    }

    fn take(&mut self, index: usize, column_type: Type) -> Column {
        let profile = &self.file.columns[index];
        if let misfits @ 1.. = profile.misfits(column_type) {
            let header = &profile.header;
            let rows = counted(misfits, "row");
            let name = type_name(column_type);
            self.warnings.push(format!("{header} is not a valid {name} in {rows}, which will be rejected"));
        }

        let column = self.columns[index].take().expect("a column has only one role");
        let name = &column.name;
        if column.is_token && column_type != TEXT {
            return Column { column_type, is_token: false, input: None, ..column };
        } else if column.is_token {
            self.warnings.push(format!(
                "{name} holds card numbers, so it is stored as a TOKEN; the server needs a token key"
            ));
        } else if profile.card_mentions > 0 && profile.numbers == 0 {
            self.warnings.push(format!(
                "{name} contains a card number in {}; remove the column, or the number will be stored",
                counted(profile.card_mentions, "row")
            ));
        }

        Column { column_type, ..column }
    }

    /// Changes the type of a column that has another role than a key, and returns its name.
    fn source(&mut self, index: usize, column_type: Type) -> String {
        let column = self.columns[index].as_mut().expect("a column has only one role");
        column.column_type = column_type;
        column.is_personal = false;
        column.name.clone()
    }

    fn time(&mut self) -> Column {
        if !self.roles.has_derived_time() {
            return self.take(self.roles.time[0], Type::Timestamp);
        }

        let headers = Vec::from_iter(self.roles.time.iter().map(|index| &*self.file.columns[*index].header));
        let header = if headers.is_empty() { ROW_ID.to_owned() } else { headers.join(TIME_JOINER) };
        Column::new(self.names.add("at"), Type::Timestamp, Some(&header))
    }

    fn entity(&mut self, index: usize, id: &str) -> (String, Column) {
        let profile = &self.file.columns[index];
        let is_first = self.roles.entities[0] == index;

        // The partitioning column cannot be NULL, and a shared default would merge unrelated histories.
        let missing = self.file.rows - profile.present;
        let needs_fallback = is_first && missing * 100 > self.file.rows;
        let mut key = self.take(index, if needs_fallback { TEXT } else { profile.key_type() });
        key.is_required = is_first;

        let name = &key.name;
        if key.column_type == TEXT && !key.is_token {
            key.input = normalizer(profile, name);
        }
        if needs_fallback {
            let value = key.input.as_ref().unwrap_or(name);
            key.input = Some(format!("coalesce({value}, join_key(\"unknown\", {id}))"));
        }

        if is_first && missing > 0 {
            let outcome = if needs_fallback { "have no history" } else { "be rejected" };
            self.warnings
                .push(format!("{name} is empty in {}, which will {outcome}", counted(missing, "row")));
        }

        (self.names.add_entity(name), key)
    }

    fn amount(&mut self, index: usize) -> Column {
        let profile = &self.file.columns[index];
        let is_required = profile.present == self.file.rows;
        Column { is_required, ..self.take(index, profile.number_type(true)) }
    }

    /// Returns a column without a role, unless it should not be stored.
    fn other(&mut self, index: usize) -> Option<Column> {
        let profile = &self.file.columns[index];
        let column_type = self.columns[index].as_ref()?.column_type;
        let header = &profile.header;
        let is_outcome = profile.is_named("fraud scenario label") && fraud_values(profile).is_some()
            || profile.is_named("dispute disputed chargeback refunded") && !profile.is_named("count rate");

        if is_outcome && self.roles.label.is_some() {
            self.warnings.push(format!(
                "omitted {header}, which may reveal the label; add it to schema.sql if callers know it"
            ));
            return None;
        } else if profile.is_named("currency") && profile.categories().is_some_and(|all| all.len() > 1) {
            self.warnings.push(format!(
                "{header} has several values, but the amount rules have one threshold; convert amounts to one \
                 currency with lookup() in [event.inputs]"
            ));
        }

        (!profile.is_row_index()).then(|| self.take(index, column_type))
    }
}

/// Returns an expression that makes every value of a column of card numbers valid for a `TOKEN`.
fn card_normalizer(profile: &Profile, name: &str) -> Option<String> {
    if profile.untokenizable == 0 {
        return normalizer(profile, name).filter(|_| profile.is_mostly(profile.float_integers));
    }

    // A composite key can contain any characters.
    Some(format!(
        "coalesce({name}.extract(\"^([0-9][0-9A-Za-z +./()-]{{0,35}})$\"), join_key(\"other\", {name}))"
    ))
}

/// Returns an expression that merges the spellings of an entity key.
fn normalizer(profile: &Profile, name: &str) -> Option<String> {
    if profile.is_mostly(profile.float_integers) {
        return Some(format!("coalesce({name}.extract(\"^(-?[0-9]+)[.]0$\"), {name})"));
    }

    Some(match profile.rank("email ip iban")? {
        0 => format!("coalesce(email_normal(text_normal({name})), {name})"),
        1 => format!("coalesce(ip_normal({name}), {name})"),
        _ => format!("iban_normal({name})"),
    })
}

pub(super) fn type_name(column_type: Type) -> String {
    match column_type {
        Type::Varchar { .. } => "TEXT".to_owned(),
        Type::Timestamp => "TIMESTAMPTZ".to_owned(),
        Type::Float => "DOUBLE PRECISION".to_owned(),
        other => other.to_string(),
    }
}
