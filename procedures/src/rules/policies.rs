//! The policies of all packs, and the server's own procedures that go by them. Those are made anew with each
//! catalogue, so a call finds the rules that are in force at its position of the log. It also says
//! what a change from one set of policies to another leaves behind.

use super::{
    Policy,
    analysis::erasure,
    labels,
    language::{Operand, span_text},
    ledgers::{self, Ledger},
    links,
    lists::Matching,
    policy::EventTable,
    reviews, schedules, suppression, timers,
    tokens::{NO_NUMBER, TokenKey},
};
use crate::{
    abort::Abort,
    own_call::{OwnCall, message},
    procedure::Procedure,
    transaction::MultiTx,
};
use serde_json::{Value as Json, json};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tollgate_schema::{catalog::TableId, nearest::did_you_mean, types::Type};

/// Cheap to clone.
#[derive(Clone, Default)]
pub struct Policies(Arc<[Arc<Policy>]>);

message! {
    #[derive(serde::Deserialize)]
    struct PolicyName {
        pack: String,
        policy: String,
    }
}

impl From<&Policy> for PolicyName {
    fn from(policy: &Policy) -> PolicyName {
        PolicyName { pack: policy.pack.clone(), policy: policy.name.clone() }
    }
}

impl FromIterator<Arc<Policy>> for Policies {
    fn from_iter<I: IntoIterator<Item = Arc<Policy>>>(policies: I) -> Policies {
        Policies(policies.into_iter().collect())
    }
}

impl Policies {
    pub fn iter(&self) -> impl Iterator<Item = &Arc<Policy>> + Clone {
        self.0.iter()
    }

    pub fn of_pack(&self, pack: &str) -> impl Iterator<Item = &Arc<Policy>> {
        self.iter().filter(move |policy| policy.pack == pack)
    }

    pub fn get(&self, pack: &str, name: &str) -> Option<&Arc<Policy>> {
        self.iter().find(|policy| policy.pack == pack && policy.name == name)
    }

    /// An error says which one may have been meant.
    pub fn find(&self, PolicyName { pack, policy }: &PolicyName) -> Result<&Arc<Policy>, Abort> {
        self.get(pack, policy).ok_or_else(|| {
            let name = format!("{pack}.{policy}");
            let hint = did_you_mean(&name, self.iter().map(|policy| policy.full_name.as_str()));
            Abort::user(format!("there is no policy {name}{hint}"))
        })
    }

    /// What whoever replaces these policies by others may expect, and will not get.
    pub fn change_warnings(&self, after: &Policies) -> Vec<String> {
        let of_state = self
            .lost_timers(after)
            .chain(self.forgotten_actions(after))
            .chain(self.changed_ledgers(after))
            .chain(self.changed_lists(after))
            .chain(self.slower_in(after));
        let of_tokens = self.tokens_lacking_in(after).into_iter().chain(after.tokens_lacking_in(self)).map(|column| {
            format!(
                "{column} changes between a token and the number in clear: windows, ledgers and lists do not find \
                 what was kept the other way, and an earlier event that comes again is refused or decided again"
            )
        });
        self.losses(after).chain(of_tokens).chain(of_state).chain(self.ignored_first_entries(after)).collect()
    }

    /// The columns that these policies keep as tokens and the others in clear, as `TABLE.column`.
    pub fn tokens_lacking_in(&self, others: &Policies) -> BTreeSet<String> {
        let columns = |policies: &Policies, are_tokens: bool| -> BTreeSet<String> {
            let events =
                policies.iter().filter(|policy| policy.keeps_decisions()).map(|policy| &policy.event);
            let of_event = |event: &EventTable| {
                let names = event.names.iter().enumerate();
                let names = names.filter(|(position, _)| event.tokens.contains(position) == are_tokens);
                Vec::from_iter(names.map(|(_, name)| format!("{}.{name}", event.table_name)))
            };
            events.flat_map(of_event).collect()
        };
        &columns(self, true) & &columns(others, false)
    }

    /// A warning for each policy that has needed one partition so far, and needs all from now on.
    pub fn slower_in(&self, after: &Policies) -> impl Iterator<Item = String> {
        let is_slower =
            |was: &Policy| was.is_local && after.get(&was.pack, &was.name).is_some_and(|now| !now.is_local);
        self.iter().filter(move |was| is_slower(was)).map(|was| {
            let name = &was.full_name;
            format!("{name} now judges one event at a time: its rules, or their shadow, need all partitions")
        })
    }

    /// A warning for each delay that events may be waiting for, and that no rule has any more.
    fn lost_timers(&self, after: &Policies) -> impl Iterator<Item = String> {
        let pairs = self.iter().filter_map(|policy| Some((policy, after.get(&policy.pack, &policy.name)?)));
        pairs.flat_map(|(policy, next)| {
            let delays = policy.follow_ups.iter().map(|later| later.delay_us);
            delays.filter(|delay_us| next.follow_ups.iter().all(|later| later.delay_us != *delay_us)).map(|delay_us| {
                format!(
                    "no rule of {} runs after {} any more, so the events that wait for that are let go: to have them \
                     judged, keep the old rule for so long",
                    policy.full_name,
                    span_text(delay_us)
                )
            })
        })
    }

    /// A warning for each action that gets another name, in the decisions and in the rules that look for it.
    fn forgotten_actions(&self, after: &Policies) -> Vec<String> {
        let (sought_before, sought_now) = (self.sought_texts(), after.sought_texts());
        let mut warnings = Vec::new();
        for (was, now) in self.iter().filter_map(|it| Some((it, after.get(&it.pack, &it.name)?))) {
            let [old, new] = [was, now].map(|it| {
                BTreeSet::from_iter(it.actions.iter().map(|(action, _)| (it.event.table, &**action)))
            });
            if new.difference(&old).any(|action| sought_now.contains(action)) {
                let forgotten =
                    old.difference(&new).filter(|it| sought_before.contains(it) && !sought_now.contains(it));
                warnings.extend(forgotten.map(|(_, action)| {
                    format!(
                        "earlier events of {} keep the action {action}, which no rule looks for any more: if it \
                         only has another name now, ask for both",
                        was.full_name
                    )
                }));
            }
        }
        warnings
    }

    /// The texts that rules look for in the rows of histories, each behind its table.
    fn sought_texts(&self) -> BTreeSet<(TableId, &str)> {
        let readers = self.iter().flat_map(|policy| policy.with_follow_ups());
        let sought = readers.flat_map(|reader| {
            reader.program.text_comparisons().into_iter().filter_map(|it| match it.operand {
                Operand::Column(of) => {
                    Some((reader.entities[of.entity].histories[of.history].table, it.text))
                }
                Operand::Variable(_) => None,
            })
        });
        sought.collect()
    }

    /// A warning for each ledger that is gone, or whose entries would mean something else.
    fn changed_ledgers(&self, after: &Policies) -> impl Iterator<Item = String> {
        let now = after.ledgers();
        self.ledgers().into_iter().filter_map(move |(name, ledger)| match now.get(name) {
            None => Some(format!("the ledger {name} is gone: one of another name does not take its entries over")),
            Some(next) => ((next.kind, &next.entity) != (ledger.kind, &ledger.entity)).then(|| {
                format!(
                    "the ledger {name} is of another kind or entity now, and its entries count for whoever has their \
                     key: if that is not meant, roll back and give it another name"
                )
            }),
        })
    }

    /// A warning for each list whose entries are read in another way now.
    fn changed_lists(&self, after: &Policies) -> impl Iterator<Item = String> {
        let described = |form| match form {
            (Matching::Exact, None) => "texts".to_string(),
            (Matching::Exact, Some(number_type)) => format!("numbers of the type {number_type}"),
            (Matching::Prefix, _) => "prefixes".to_string(),
            (Matching::Network, _) => "networks".to_string(),
        };
        self.first_entries().into_keys().filter_map(move |list| {
            let (was, is) = (described(self.list_form(list)?), described(after.list_form(list)?));
            (was != is).then(|| {
                format!(
                    "the list {list} had {was} and has {is} now, but its entries stay as they were written: some may \
                     match nothing, or more. Look them over at /api/v1/lists/{list}, and put those again that are to count"
                )
            })
        })
    }

    /// By their full names. Several policies of a pack may use one.
    fn ledgers(&self) -> BTreeMap<&str, &Ledger> {
        let ledgers = self.iter().flat_map(|policy| &policy.entities).flat_map(|entity| &entity.ledgers);
        ledgers.map(|ledger| (ledger.full_name.as_str(), ledger)).collect()
    }

    /// What rows call the ledgers that are in use, those of suppressions too.
    pub(super) fn ledger_names(&self) -> BTreeSet<&str> {
        self.ledgers().into_keys().chain(self.iter().map(|policy| policy.suppressions.as_str())).collect()
    }

    /// A warning for each list that is there already, and whose `first` entries are others now.
    fn ignored_first_entries(&self, after: &Policies) -> Vec<String> {
        let now = after.first_entries();
        let warning = |(list, before)| {
            let changed: Vec<_> = now.get(list)?.symmetric_difference(&before).collect();
            let example = changed.first()?;
            let more =
                if changed.len() > 1 { format!(" and {} more", changed.len() - 1) } else { String::new() };
            Some(format!(
                "the list {list} stays as it is, for `first` counts only when a list is made: change '{example}'{more} \
                 at /api/v1/lists/{list}, or in the console"
            ))
        };
        self.first_entries().into_iter().filter_map(warning).collect()
    }

    /// By the name of the list.
    fn first_entries(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut entries: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for list in self.iter().flat_map(|policy| &policy.lists) {
            entries.entry(&list.name).or_default().extend(list.first.iter().map(String::as_str));
        }
        entries
    }

    /// A warning for each policy whose earlier decisions those that come after it will not take for theirs.
    fn losses(&self, after: &Policies) -> impl Iterator<Item = String> {
        let id_of = |policy: &Policy| policy.event.id.map(|id| policy.event.names[id].clone());
        self.iter().filter(|policy| policy.keeps_decisions()).filter_map(move |policy| {
            let name = &policy.full_name;
            match after.get(&policy.pack, &policy.name) {
                None => Some(format!(
                    "the policy {name} is gone: its timers, open reviews and suppressions end, and reports and \
                     back-tests leave its decisions out. One of another name does not take them over"
                )),
                Some(next) if next.event.table_name != policy.event.table_name => Some(format!(
                    "{name} has another table: an earlier event that comes again is decided again, and its \
                     decision may go by the TTL of {}",
                    next.event.table_name
                )),
                Some(next) => (id_of(next) != id_of(policy)).then(|| {
                    format!("{name} has another `id`: an earlier event that comes again is decided again")
                }),
            }
        })
    }

    /// What puts an entry of a list into the one form in which rules find it. Its error: none would.
    /// `key` makes those of a list of tokens.
    pub fn entry_form<'k>(
        &self,
        list: &str,
        key: Option<&'k TokenKey>,
    ) -> impl Fn(&str) -> Result<String, String> + use<'k> {
        let (matching, number_type) = self.list_form(list).unwrap_or_default();
        let key = key.filter(|_| self.has_tokens_on(list));
        move |entry| match key {
            Some(key) => key.token(entry).ok_or_else(|| NO_NUMBER.to_string()),
            None => matching.typed_entry(entry, number_type),
        }
    }

    /// How a list's entries match, and their type if they are numbers. `None`: no policy asks it.
    fn list_form(&self, list: &str) -> Option<(Matching, Option<Type>)> {
        let uses = self.iter().flat_map(|policy| policy.lists.iter().map(move |known| (policy, known)));
        let uses: Vec<_> = uses.filter(|(_, known)| known.name == list).collect();
        let mut matchings = uses.iter().map(|(_, known)| known.matching);
        let matching = matchings.find(|matching| *matching != Matching::Exact).unwrap_or_default();
        let mut types = uses.iter().map(|(policy, known)| policy.event.number_type(&known.of));
        let number_type = types.next()?.filter(|first| types.all(|other| other == Some(*first)));
        Some((matching, number_type))
    }

    /// Whether a list is of a value that is kept as a token.
    pub fn has_tokens_on(&self, list: &str) -> bool {
        self.iter().any(|policy| {
            policy.lists.iter().any(|known| known.name == list && policy.event.is_token(&known.of))
        })
    }

    /// The review queues, ledgers and lists that there are, for people who work with them and may not read
    /// the rules.
    pub fn casework(&self) -> Json {
        let queues: Vec<Json> = self.iter().filter_map(|policy| policy.describe_queue()).collect();
        // Several policies of a pack may use one ledger.
        let mut declared: BTreeMap<&str, Json> = BTreeMap::new();
        let mut asked: Vec<Json> = Vec::new();
        for policy in self.iter() {
            for ledger in policy.entities.iter().flat_map(|entity| &entity.ledgers) {
                declared.insert(&ledger.full_name, ledger.describe(&policy.pack));
            }
            asked.extend(policy.lists.iter().map(|list| {
                json!({
                    "list": list.name,
                    "of": list.of,
                    "match": list.matching,
                    "pack": policy.pack,
                    "policy": policy.name,
                })
            }));
        }
        let declared: Vec<Json> = declared.into_values().collect();
        json!({ "queues": queues, "ledgers": declared, "lists": asked })
    }

    pub(crate) fn procedures(&self) -> Vec<Procedure> {
        vec![
            self.procedure(labels::label),
            self.procedure(ledgers::statement).read_only(),
            self.procedure(ledgers::appeals).read_only(),
            self.procedure(ledgers::give),
            self.procedure(ledgers::dispute),
            self.procedure(suppression::suppress),
            self.procedure(suppression::list).read_only(),
            self.procedure(reviews::list).read_only(),
            self.procedure(reviews::work),
            self.procedure(timers::fire),
            self.procedure(schedules::step),
            self.procedure(schedules::record),
            self.procedure(links::find).read_only(),
            Procedure::own_everywhere(erasure::erase).that_frees(),
            Procedure::own_everywhere(erasure::erase_from_streams).that_frees(),
        ]
    }

    fn procedure<C: OwnCall>(
        &self,
        code: impl Fn(&Policies, &mut MultiTx<'_>, C) -> Result<C::Answer, Abort> + Send + Sync + 'static,
    ) -> Procedure {
        let policies = self.clone();
        Procedure::own_everywhere(move |tx, call| code(&policies, tx, call))
    }
}
