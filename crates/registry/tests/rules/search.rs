//! Compares searches, groups and totals with a brute-force model, and checks that their work is bounded.

use super::{operations::DAY_US, *};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};
use std::collections::BTreeMap;
use tollgate_analysis::{
    groups::{GroupOrder, Groups},
    import::{ImportEvents, ImportedEvent, RowStatus},
    mapping::PastEvent,
};
use tollgate_casework::search::{
    cells::{self, AMOUNT_SCALE, MINUTE_US, Measure, floor},
    fields::{Comparison, Condition, FieldFilter, PolicyScope},
    filter::{EntityFilter, Filter},
    indexer::IndexStep,
    keys,
    merge::{Hit, Merge, Position, Probe},
    scan::DecisionSearch,
    totals::{TotalsQuery, TotalsRead},
};
use tollgate_rules::runtime::{
    labels::{EventLabel, Label},
    stored_decision::DecisionHeader,
};
use tollgate_schema::decision_tables::DecisionRow;
use tollgate_storage::{
    dynamic,
    tier::{FlushOptions, MemoryDisk, SegmentCache},
};

/// The policies, which are named after their time mode and each have a table of that name.
const POLICIES: [&str; 2] = ["arrival", "replay"];
const ENTITIES: [&str; 3] = ["user", "device", "shop"];
/// Each rule with its points. A rule matches if its bit of the event's flags is set.
const RULES: [(&str, u16); 3] = [("a", 10), ("b", 30), ("c", 55)];
const LABELS: [Option<&str>; 4] = [None, Some("fraud"), Some("Chargeback"), Some("fine")];
const CONDITIONS: &str = "code=EUR code!=EUR code>EUR cents=null cents!=null cents!=-3 cents<40 cents>=40 \
    cents<=60 twice>99.5 twice=-6 twice=null d=2 s>4";

fn pack() -> PackDef {
    let table = |name| {
        format!(
            "CREATE TABLE {name} (at TIMESTAMP NOT NULL, id BIGINT NOT NULL, flags BIGINT, u BIGINT NOT NULL,
                d BIGINT, s BIGINT, cents BIGINT, code VARCHAR(3), label VARCHAR(16), twice BIGINT);
            PARTITION TABLE {name} ON COLUMN u;
            CREATE INDEX {name}_u ON {name} (u, at); CREATE INDEX {name}_d ON {name} (d, at);"
        )
    };

    let rules = String::from_iter(RULES.iter().zip([1, 2, 4]).map(|((name, points), bit)| {
        format!("[[rule]]\nname = '{name}'\npoints = {points}\nwhen = 'flags / {bit} % 2 == 1'\n")
    }));
    let policy = |name| {
        let text = format!(
            "policy = '{name}'\nentities = {{ user = 'u', device = 'd', shop = 's' }}
            otherwise.action = 'PASS'
            level = [{{ from = 40, level = 'H', action = 'BLOCK' }},
                {{ from = 0, level = 'L', action = 'PASS' }}]
            [score]
            [event]\ntable = '{name}'\ntime = 'at'\ntime_mode = '{name}'\nid = 'id'\nlabel = 'label'
            fraud = ['fraud', 'chargeback']\nmoney = 'cents'\ncurrency_column = 'code'
            columns.twice = 'cents * 2'\n{rules}"
        );

        (format!("{name}.toml"), text)
    };

    let files = POLICIES.map(policy).into_iter().chain([("schema.sql".into(), POLICIES.map(table).concat())]);
    PackDef { name: "p".into(), files: files.collect() }
}

#[derive(Debug, Default)]
struct Event {
    id: model::DecisionId,
    policy: &'static str,
    at_us: i64,
    flags: i64,
    keys: [i64; 3],
    cents: Option<i64>,
    currency: &'static str,
    label: Option<&'static str>,
    is_imported: bool,
    is_deleted: bool,
}

impl Event {
    fn rules(&self) -> impl Iterator<Item = (&'static str, u16)> {
        (0..3).filter(|bit| !self.is_imported && self.flags >> bit & 1 == 1).map(|bit| RULES[bit])
    }

    fn score(&self) -> Option<u16> {
        (!self.is_imported).then(|| self.rules().map(|(_, points)| points).sum())
    }

    fn action(&self) -> &'static str {
        if self.score() >= Some(40) { "BLOCK" } else { "PASS" }
    }

    fn is_fraud(&self) -> Option<bool> {
        self.label.map(|label| label != "fine")
    }

    fn field(&self, name: &str) -> Option<String> {
        let number = match name {
            "code" => return Some(self.currency.to_string()),
            "cents" => self.cents,
            "twice" => self.cents.map(|cents| cents * 2),
            "d" => Some(self.keys[1]),
            _ => Some(self.keys[2]),
        };
        number.map(|number| number.to_string())
    }

    fn meets(&self, Condition { field, comparison, value }: &Condition) -> bool {
        let Some(value) = value else {
            return self.field(field).is_none() == (*comparison == Comparison::Equal);
        };
        let Some(own) = self.field(field) else { return false };
        let order =
            value.parse().map_or(own.cmp(value), |value| own.parse::<f64>().unwrap().total_cmp(&value));

        match comparison {
            Comparison::Equal => order.is_eq(),
            Comparison::NotEqual => order.is_ne(),
            Comparison::Less => order.is_lt(),
            Comparison::LessOrEqual => order.is_le(),
            Comparison::Greater => order.is_gt(),
            Comparison::GreaterOrEqual => order.is_ge(),
        }
    }

    fn matches(&self, filter: &Filter) -> bool {
        let has_fields = |fields: &FieldFilter| {
            fields.scopes.iter().any(|scope| scope.policy == self.policy && scope.rulesets.is_none())
                && fields.conditions.iter().all(|condition| self.meets(condition))
        };
        let has_key = |entity: &EntityFilter| {
            let is_selected =
                |index: usize| entity.entities.contains(&format!("p.{}.{}", self.policy, ENTITIES[index]));
            (0..3).any(|index| self.keys[index].to_string() == entity.key && is_selected(index))
        };

        (filter.from_us..filter.to_us).contains(&self.at_us)
            && filter.policy.as_ref().is_none_or(|policy| policy == self.policy)
            && filter.action.as_ref().is_none_or(|action| action == self.action())
            && filter.rule.as_ref().is_none_or(|rule| self.rules().any(|(name, _)| rule == name))
            && filter.min_score <= self.score()
            && filter.max_score.is_none_or(|max| self.score().is_some_and(|score| score <= max))
            && filter.entity.as_ref().is_none_or(has_key)
            && filter.fields.as_ref().is_none_or(has_fields)
            && filter.label.as_deref().is_none_or(|wanted| match wanted {
                ":none" => self.label.is_none(),
                ":any" => self.label.is_some(),
                ":fraud" | ":genuine" => self.is_fraud() == Some(wanted == ":fraud"),
                _ => self.label.is_some_and(|label| label.eq_ignore_ascii_case(wanted)),
            })
    }
}

struct World {
    database: Database,
    disks: [MemoryDisk; 4],
    random: StdRng,
    events: Vec<Event>,
}

impl World {
    fn new(seed: u64) -> World {
        let database = operations::Harness::new(&pack()).0;
        let random = StdRng::seed_from_u64(seed);
        World { database, disks: Default::default(), random, events: Vec::new() }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).unwrap()
    }

    fn sometimes<T: Copy + Into<U>, U>(&mut self, choices: &[T]) -> Option<U> {
        self.random.random_ratio(1, 4).then(|| self.pick(choices).into())
    }

    fn past_time(&mut self) -> i64 {
        self.events.choose(&mut self.random).map_or(self.database.now_us, |event| event.at_us)
    }

    /// Decides an event, or imports it at the given time.
    fn add(&mut self, flags: i64, keys: [i64; 3], imported_us: Option<i64>) {
        let name = self.pick(&POLICIES);
        let number = self.events.len() as i64;
        let currency = self.pick(&["EUR", "USD"]);
        let cents = self.pick(&[None, Some(number), Some(-3)]);
        let policy = self.policy(name);

        // Decisions have odd times, and imports have even ones.
        self.database.now_us = self.database.next_us() | 1;
        let at_us = imported_us.unwrap_or(self.database.now_us);
        let label = imported_us.and(self.pick(&LABELS));
        let sent_us = self.past_time().max(at_us - DAY_US / 2);
        let mut values = vec![Value::Timestamp(imported_us.unwrap_or(sent_us))];
        values.extend(
            [number, flags].into_iter().chain(keys).map(Value::BigInt).chain([cents.into(), currency.into()]),
        );

        if imported_us.is_some() {
            let event = PastEvent {
                is_refusal: false,
                arrival: Default::default(),
                values,
                at_us,
                label: label.map(Into::into),
                label_known_us: None,
                action: Some("PASS"),
            };

            let call = ImportEvents {
                policy: (&*policy).into(),
                events: vec![ImportedEvent::new(&policy, event).unwrap()],
            };
            assert_eq!(self.database.call_system(&call).unwrap().unwrap()[0].status, RowStatus::Imported);
        } else {
            self.database.call(name, values).unwrap();
        }

        let id = policy.event.decision_id(&number.to_string());
        let is_imported = imported_us.is_some();
        self.events.push(Event {
            id,
            policy: name,
            at_us,
            flags,
            keys,
            cents,
            currency,
            label,
            is_imported,
            is_deleted: false,
        });
    }

    fn policy(&self, name: &str) -> Arc<Policy> {
        self.database.registry().policies().get("p", name).unwrap().clone()
    }

    fn label(&mut self, number: usize, label: Option<&'static str>) {
        let policy = (&*self.policy(self.events[number].policy)).into();
        let call = Label { policy, column: None, labels: vec![EventLabel::new(number.to_string(), label)] };
        if self.database.call_system(&call).unwrap().unknown.is_empty() {
            self.events[number].label = label;
        }
    }

    fn index_all(&mut self, work: u32) {
        for partition in 0..4 {
            while self.database.call_system_in(partition, &IndexStep { work }).unwrap() {}
        }
        assert_eq!(self.database.table("TOLLGATE_RELABELED").rows.len(), 0);
    }

    fn delete(&mut self, table: &str, key: &[Value]) {
        let table = self.database.catalog().find(table).unwrap();
        for store in self.database.stores_mut() {
            dynamic::delete(store, table, key).unwrap();
            store.release_to(store.mark());
        }
    }

    fn flush(&mut self, partition: usize) {
        let names = [
            "ARRIVAL",
            "REPLAY",
            "TOLLGATE_DECISIONS_OF_ARRIVAL",
            "TOLLGATE_DECISIONS_OF_REPLAY",
            "TOLLGATE_SEARCH_BLOCKS",
            "TOLLGATE_TOTALS",
            "TOLLGATE_ROLLUPS",
        ];
        let tables = names.map(|name| self.database.catalog().find(name).unwrap()).into();
        let options = FlushOptions { tables: &tables, bytes_min: 0, cache: &SegmentCache::new(1 << 20) };
        let store = &mut self.database.stores_mut()[partition];
        assert!(store.install(store.freeze().flush(options, &mut self.disks[partition]).unwrap()));
    }

    fn change(&mut self) {
        let flags = self.pick(&[0, 0, 0, 1, 1, 2, 3, 4, 7]);
        let keys = [4, 9, 30].map(|count| self.random.random_range(0..count));
        let partition = self.random.random_range(0..4);
        let number = self.random.random_range(0..self.events.len());
        let work = self.pick(&[8, 32, 100]);
        let label = self.pick(&LABELS);

        match self.random.random_range(0..100) {
            0..45 => self.add(flags, keys, None),
            45..55 => self.database.now_us += self.pick(&[MINUTE_US / 3, 25 * MINUTE_US, DAY_US / 2]),
            55..70 => self.label(number, label),
            70..90 => {
                self.database.call_system_in(partition, &IndexStep { work }).unwrap();
            }
            90..93 => {
                let at_us = floor(self.past_time(), MINUTE_US);
                for _ in 0..self.pick(&[1, 2, 14]) {
                    self.add(flags, keys, Some(at_us));
                }
            }
            93..97 => self.flush(partition),
            97 => {
                self.check_key_index();
                let blocks = self.database.table("TOLLGATE_SEARCH_BLOCKS").rows;
                for row in blocks.iter().step_by(5) {
                    self.delete("TOLLGATE_SEARCH_BLOCKS", &row[..2]);
                }
            }
            _ => {
                self.index_all(work);
                self.check_key_index();
                for table in ["TOLLGATE_DECISIONS_OF_ARRIVAL", "TOLLGATE_DECISIONS_OF_REPLAY"] {
                    self.delete(table, &[Value::Varbinary(self.events[number].id.to_vec())]);
                }
                self.events[number].is_deleted = true;
            }
        }
    }

    /// Checks that the key index leads to every decision from each of its entity keys.
    fn check_key_index(&self) {
        let policies = self.database.registry().policies();
        for snapshot in &self.database.read_snapshots() {
            for policy in policies.iter() {
                let event = &policy.event;
                for row in snapshot.stream_rows(policy.sources.records.decisions) {
                    let row = DecisionRow(row.row());
                    let header = DecisionHeader::from_row(row, snapshot).unwrap();

                    for entity in &policy.sources.entities {
                        let columns = [keys::column_hash(event, entity.value).unwrap()].into();
                        let key = header.value_at(event, entity.value).unwrap();
                        let mut ranges = keys::candidates(
                            snapshot,
                            &policy.sources.system_tables,
                            &columns,
                            &key.to_string(),
                        );
                        assert!(key.is_null() || ranges.any(|times| times.contains(&row.at())), "{key}");
                    }
                }
            }
        }
    }

    /// Reads all matches, restarting from the cursor at random. Also returns the total work.
    fn search(&mut self, filter: &Filter, limit: u32, work: u32) -> (Vec<Hit>, u32) {
        let mut merge = Merge::new(4, None);
        let mut hits = Vec::new();
        let mut total = 0;
        while let Some(cursor) = merge.cursor() {
            if self.random.random_ratio(1, 4) && hits.len() > 1 {
                merge = Merge::new(4, Some(Position::parse(&cursor.to_string()).unwrap()));
            }

            for (source, before) in merge.starved() {
                let probe = Probe { filter: filter.clone(), partition: source as u16, before, limit, work };
                let matches = self.database.call_system_in(source, &DecisionSearch { probe }).unwrap();
                assert!(matches.frontier < Some(before), "no progress with {filter:?}");
                total += matches.work;
                merge.supply(source, matches);
            }
            hits.extend(std::iter::from_fn(|| merge.pop()).take(limit as usize));
        }

        (hits, total)
    }

    fn filter(&mut self) -> Filter {
        let all = Filter::default();
        let times = [self.past_time(), self.past_time()];
        Filter {
            from_us: self.pick(&[all.from_us, times[0].min(times[1])]),
            to_us: self.pick(&[all.to_us, times[0].max(times[1])]),
            policy: self.sometimes(&POLICIES),
            action: self.sometimes(&["PASS", "BLOCK"]),
            rule: self.sometimes(&["a", "b", "c"]),
            label: self.sometimes(&[":none", ":any", ":fraud", ":genuine"]),
            ..all
        }
    }

    fn field_filter(&mut self) -> FieldFilter {
        let all = Vec::from_iter(CONDITIONS.split(' '));
        let texts = Vec::from_iter((0..self.pick(&[0, 1, 1, 2])).map(|_| self.pick(&all)));
        let conditions = texts.into_iter().flat_map(|text| Condition::parse_list(text).unwrap()).collect();

        // No decision has the ruleset 0.
        let policies = self.pick(&[&POLICIES[..], &POLICIES[..], &POLICIES[1..]]);
        let scopes = policies.iter().map(|policy| PolicyScope {
            pack: "p".into(),
            policy: policy.to_string(),
            rulesets: self.random.random_ratio(1, 8).then(|| vec![0]),
        });

        FieldFilter { conditions, group_by: None, scopes: scopes.collect() }
    }

    fn check_groups(&mut self) {
        let field = self.pick(&["code", "cents", "twice", "d"]);
        let fields = FieldFilter { group_by: Some(field.into()), ..self.field_filter() };
        let filter = Filter { fields: Some(fields), ..self.filter() };
        let order = self.pick(&[GroupOrder::Decisions, GroupOrder::Declined, GroupOrder::Frauds]);
        let limit = self.pick(&[2, 1000]);

        let mut groups = Groups::new(self.database.now_us);
        for hit in self.search(&filter, 50, 60).0 {
            groups.add(self.database.registry().policies(), hit).unwrap();
        }

        // The counts are those of decisions, declines, frauds and unknown outcomes.
        let mut expected = BTreeMap::<_, ([u64; 4], BTreeMap<String, i64>)>::new();
        for event in self.events.iter().filter(|event| !event.is_deleted && event.matches(&filter)) {
            let (counts, amounts) = expected.entry(event.field(field)).or_default();
            let is_declined = event.action() == "BLOCK";
            let flags =
                [true, is_declined, event.is_fraud() == Some(true), is_declined && event.label.is_none()];
            for (count, flag) in counts.iter_mut().zip(flags) {
                *count += u64::from(flag);
            }

            let unit = format!("p.{} {}", event.policy, event.currency);
            *amounts.entry(unit).or_default() += event.cents.unwrap_or(0);
        }
        assert_eq!(groups.count(), expected.len(), "{filter:?}");

        let mut expected = Vec::from_iter(expected);
        expected.sort_by_key(|(_, ([decisions, declined, frauds, _], _))| {
            let count = match order {
                GroupOrder::Declined => declined,
                GroupOrder::Frauds => frauds,
                _ => decisions,
            };
            std::cmp::Reverse((*count, *decisions))
        });
        expected.truncate(limit);

        let found = groups.top(order, limit).into_iter().map(|group| {
            let totals = group.totals;
            let accuracy = totals.accuracy.unwrap();
            let amounts = totals.amounts.into_iter().map(|sum| {
                let amount = serde_json::json!(sum.amount).as_f64().unwrap() as i64;
                (format!("{} {}", sum.policy, sum.currency.unwrap()), amount)
            });
            (
                group.value,
                ([totals.decisions, totals.declined, accuracy.frauds, accuracy.unknown], amounts.collect()),
            )
        });
        assert_eq!(Vec::from_iter(found), expected, "{filter:?}");
    }

    fn check_search(&mut self) {
        let mut filter = self.filter();
        let types = self.pick(&[&ENTITIES[..1], &ENTITIES[1..2], &ENTITIES]);
        let entities =
            types.iter().flat_map(|name| POLICIES.map(|policy| format!("p.{policy}.{name}"))).collect();
        filter.entity = self.sometimes(&["1", "2", "7"]).map(|key| EntityFilter { key, entities });
        filter.label = filter.label.or(self.sometimes(&["chargeback", "fine"]));
        let (min_score, max_score) = self
            .sometimes(&[(Some(30), Some(40)), (Some(55), None), (None, Some(0))])
            .unwrap_or((None, None));
        filter.min_score = min_score;
        filter.max_score = max_score;
        filter.fields = self.random.random_ratio(1, 3).then(|| self.field_filter());

        let limit = self.pick(&[3, 50]);
        let work = self.pick(&[5, 60, 4096]);
        let (hits, _) = self.search(&filter, limit, work);
        let matching = self.events.iter().filter(|event| !event.is_deleted && event.matches(&filter));
        let mut expected = Vec::from_iter(matching.map(|event| (event.at_us, event.id, event.label)));
        expected.sort();

        let found = hits.iter().rev().map(|hit| (hit.position.at_us, hit.position.id, hit.label.as_deref()));
        assert_eq!(Vec::from_iter(found), expected, "{filter:?}");
    }

    fn check_totals(&mut self) {
        let from_us = floor(self.past_time(), self.pick(&[MINUTE_US, DAY_US]));
        let interval_us = self.pick(&[1, 7, 60, 1440, 9000]) * MINUTE_US;
        let filter = Filter { from_us, to_us: from_us + 20 * interval_us - MINUTE_US, ..self.filter() };
        let by_rule = self.random.random() || filter.rule.is_some();
        let work = self.pick(&[10, 10_000]);

        let mut differences = BTreeMap::<_, (i64, i128)>::new();
        let mut add = |start_us: i64, names: [&str; 4], is_fraud: Option<bool>, count: i64, amount: i128| {
            let sum = differences.entry((start_us, names.join(" "), is_fraud)).or_default();
            sum.0 += count;
            sum.1 += amount;
        };

        for event in self.events.iter().filter(|event| event.matches(&filter)) {
            let rules =
                event.rules().map(|rule| rule.0).filter(|name| filter.rule.iter().all(|rule| rule == name));
            let start_us = from_us + floor(event.at_us - from_us, interval_us);
            let amount = event.cents.unwrap_or(0);
            let missing = (event.cents.is_none() && !by_rule && !event.is_imported).then_some(("", "cents"));
            let names = if by_rule { rules.collect() } else { vec![""] };

            if event.is_imported && !by_rule {
                add(start_us, [event.policy, event.action(), "", ""], event.is_fraud(), -1, 0);
            }
            for (currency, name) in names.into_iter().map(|name| (event.currency, name)).chain(missing) {
                let names = [event.policy, event.action(), currency, name];
                add(start_us, names, event.is_fraud(), -1, -i128::from(amount) * AMOUNT_SCALE);
            }
        }

        let query = TotalsQuery { filter, interval_us, by_action: true, by_outcome: true, by_rule };
        for partition in 0..4 {
            let mut call = TotalsRead { query: query.clone(), from_us, work };
            while call.from_us < query.filter.to_us {
                let part = self.database.call_system_in(partition, &call).unwrap();
                assert!(part.is_complete && part.to_us > call.from_us);

                let cells = cells::decode(&part.cells).unwrap();
                for cell in cells.iter().filter(|cell| cell.measure != Measure::MissingAny) {
                    let names = [&cell.policy[2..], cell.action, cell.currency, cell.name];
                    add(cell.start_us, names, cell.is_fraud, cell.count, cell.amount);
                }

                call.from_us = part.to_us;
            }
        }

        differences.retain(|_, sum| *sum != (0, 0));
        assert_eq!(differences, BTreeMap::new(), "{query:?}");
    }
}

#[test]
fn searches_groups_and_totals_match_the_model() {
    for seed in 0..6 {
        let mut world = World::new(seed);
        world.add(0, [0; 3], None);
        for _ in 0..80 {
            for _ in 0..5 {
                world.change();
            }
            world.check_search();
            world.check_groups();
            world.check_totals();
        }
    }
}

#[test]
fn rare_combinations_need_no_scan_and_an_idle_indexer_writes_nothing() {
    let mut world = World::new(0);
    for number in 0..3000 {
        // Rule `a`, the action BLOCK, the action PASS and fraud labels are all common.
        let (flags, device) = if number == 700 { (3, 1) } else { ([0, 1, 4][number % 3], 0) };
        world.add(flags, [number as i64 % 50, device, 0], None);
    }

    world.index_all(128);
    for number in (2..3000).step_by(30).chain([900]) {
        world.label(number, Some("fraud"));
    }

    world.add(0, [0; 3], Some(world.events[1500].at_us - 1));
    world.label(3000, Some("fine"));
    world.index_all(128);

    let text = |text: &str| Some(text.to_string());
    let all = Filter::default;
    let entities = POLICIES.map(|policy| format!("p.{policy}.device")).into();
    for (number, filter) in [
        (700, Filter { rule: text("a"), action: text("BLOCK"), ..all() }),
        (700, Filter { min_score: Some(11), max_score: Some(54), ..all() }),
        (700, Filter { entity: Some(EntityFilter { key: "1".into(), entities }), ..all() }),
        (900, Filter { label: text(":fraud"), action: text("PASS"), ..all() }),
        (3000, Filter { label: text("fine"), ..all() }),
    ] {
        let (hits, work) = world.search(&filter, 50, 4096);
        assert_eq!(Vec::from_iter(hits.iter().map(|hit| hit.position.id)), [world.events[number].id]);
        assert!(work < 200, "{work} for {filter:?}");
    }

    let marks =
        |world: &mut World| world.database.stores_mut().iter().map(|store| store.mark()).collect::<Vec<_>>();
    let before = marks(&mut world);
    world.index_all(128);
    assert_eq!(marks(&mut world), before);

    world.add(0, [0; 3], None);
    assert_ne!(marks(&mut world), before);
}
