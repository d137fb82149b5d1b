//! How many decisions a policy makes in a second on one core, without a server around it: one partition,
//! calls one after another, all that they write written. `cargo bench -p tollgate-procedures --bench
//! decision_speed`

mod many_rules;

use rand::{Rng, SeedableRng, rngs::SmallRng};
use std::{hint::black_box, sync::atomic::Ordering, time::Instant};
use tollgate_procedures::{Registry, Results, Tx, packs, procedure::Code, registry::Registered, transit};
use tollgate_schema::{
    catalog::PackDef,
    codec::ParamWriter,
    dynamic,
    store::Store,
    value::{Decimal, Value},
};

/// The server's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const CALLS: u32 = 300_000;

/// 2026-03-02 10:00:00 UTC.
const START_US: i64 = 1_772_445_600_000_000;

struct World<'a> {
    registered: &'a Registered,
    store: Store,
    now_us: i64,
    /// Memory that is used again, as a partition does.
    output: Vec<u8>,
}

impl World<'_> {
    fn call(&mut self, parameters: &[u8]) {
        let Code::Single(code) = &self.registered.procedure.code else { panic!("it runs in one partition") };
        self.output.clear();
        let tx = Tx::new(&mut self.store, &self.registered.tables, self.now_us, self.now_us as u64);
        let mut tx = tx.asking(self.registered.asked.as_deref());
        code(&mut tx, parameters, &mut Results::new(&mut self.output)).expect("a decision");
        self.store.release_to(self.store.mark());
        self.store.drain_effects_into(&mut self.output);
        black_box(&self.output);
    }
}

fn parameter_set(values: Vec<Value>) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = ParamWriter::new(&mut bytes);
    for value in &values {
        writer.put_value(value);
    }
    writer.finish();
    bytes
}

#[allow(clippy::disallowed_methods, reason = "it measures time")]
fn measure(
    what: &str,
    registry: &Registry,
    name: &str,
    prepare: impl Fn(&mut Store),
    call: impl Fn(u32) -> Vec<Value>,
) {
    let mut store = Store::new(registry.catalog().clone());
    prepare(&mut store);
    let registered = registry.get(registry.find(name).expect("it is registered"));
    let mut world = World { registered, store, now_us: START_US, output: Vec::new() };
    for round in 0..2 {
        let calls: Vec<_> = (round * CALLS..(round + 1) * CALLS).map(&call).map(parameter_set).collect();
        let began = Instant::now();
        for parameters in &calls {
            world.now_us += 1_000;
            world.call(parameters);
        }
        let ns = began.elapsed().as_nanos() as f64 / f64::from(CALLS);
        println!("{what}, round {round}: {ns:.0} ns a decision, {:.0} a second", 1e9 / ns);
    }
}

/// Ten thousand users pay four times a day, so that the longest window comes to hold 28 payments.
fn measure_many_rules(rules: usize) {
    let registry = Registry::new().pack(&many_rules::pack(rules)).expect("the pack is sound");
    measure(
        &format!("{rules} rules, 8 windows, a list"),
        &registry,
        "Pay",
        |_| {},
        |n| {
            let mut random = SmallRng::seed_from_u64(n.into());
            let [user, amount, merchant, country] =
                [(); 4].map(|()| Value::BigInt(random.random_range(0..10_000)));
            vec![user, Value::Timestamp(START_US + i64::from(n) * 2_160_000), amount, merchant, country]
        },
    );
    let policy = registry.named().find_map(|known| known.procedure.policy.as_ref()).expect("it has one");
    let hits: u64 = policy.counters.hits.iter().map(|hits| hits.load(Ordering::Relaxed)).sum();
    println!("{rules} rules: {:.2} hit a payment", hits as f64 / f64::from(2 * CALLS));
}

fn main() {
    measure_many_rules(100);
    measure_many_rules(1_000);
    let files = packs::PAYMENTS.iter().map(|(name, text)| (name.to_string(), text.to_string()));
    let pack = PackDef { name: "payments".to_string(), files: files.collect() };
    let registry = Registry::new().pack(&pack).expect("the pack is sound");
    let text = |text: String| Value::Varchar(text);
    measure(
        "AssessPayment",
        &registry,
        "AssessPayment",
        |_| {},
        |n| {
            vec![
                text(format!("user{}", n % 50_000)),
                text(format!("merchant{}", n % 997)),
                text("card".to_string()),
                Value::Decimal(Decimal::new(i64::from(n % 5000 + 1), 0)),
                text(format!("tx{n}")),
                text(format!("device{}", n % 50_000)),
                Value::TinyInt(0),
                Value::TinyInt(0),
                Value::TinyInt(1),
                text("DE".to_string()),
            ]
        },
    );
    let metro = transit::registry();
    let stations = metro.catalog().find("stations").expect("a table of the metro");
    let cards = metro.catalog().find("cards").expect("a table of the metro");
    let prepare = |store: &mut Store| {
        for station in 1..=17i16 {
            dynamic::insert(store, stations, &[Value::SmallInt(station)], 0).expect("a station");
        }
        for card in 0..50_000i32 {
            let card = [Value::Integer(card), Value::TinyInt(1), Value::TinyInt(0), Value::Integer(1 << 30)];
            dynamic::insert(store, cards, &card, 0).expect("a card");
        }
    };
    measure("ValidateEntry", &metro, "ValidateEntry", prepare, |n| {
        vec![
            Value::Integer((n % 50_000) as i32),
            Value::BigInt(START_US / 1000 + i64::from(n) * 20),
            Value::Integer((n % 17 + 1) as i32),
            Value::TinyInt(1),
            Value::Integer(0),
        ]
    });
}
