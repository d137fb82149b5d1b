//! Checks that lookups and pre-aggregation survive the time zone conversions of PostgreSQL conventions.

use crate::{postgres::datetime::session_zone, *};
use tollgate_schema::ddl;

fn explain(text: &str, zone: &str, has_indexes: bool) -> String {
    let schema = "CREATE TABLE taps (card BIGINT NOT NULL, at TIMESTAMPTZ, wall TIMESTAMP WITHOUT TIME ZONE);
        CREATE INDEX by_at ON taps (at); CREATE INDEX by_wall ON taps (wall);";
    let catalog = ddl::parse(schema).unwrap();
    let conventions = Conventions::PostgreSql;
    let time_zone = &session_zone(zone).unwrap().0;
    let context = PlanContext { conventions, time_zone, has_indexes, ..PlanContext::new(&catalog) };

    let script = Script::parse_as(&format!("EXPLAIN {text}"), conventions, &Default::default());
    let mut plans = plan(&script.unwrap().unwrap(), &context).unwrap();
    let Statement::Query(query) = plans.statements.remove(0) else { panic!("{text}") };
    query.explanation().unwrap().rows.iter().map(|line| line[0].as_str()).collect()
}

#[test]
fn comparison_with_any_datetime_type_uses_index() {
    for zone in ["UTC", "America/New_York"] {
        for column in ["at", "wall"] {
            for bound in ["current_date", "localtimestamp", "now() - interval '1 day'", "'2024-03-05'"] {
                let plan = explain(&format!("SELECT card FROM taps WHERE {column} > {bound}"), zone, true);
                assert!(plan.contains("Index scan"), "{zone}, {column}, {bound}: {plan}");
            }
        }
    }
}

#[test]
fn only_coarse_buckets_are_pre_aggregated() {
    for (key, is_coarse) in [
        ("date_trunc('day', at)", true),
        ("date_trunc('week', at, 'Asia/Tokyo')", true),
        ("wall::date", true),
        ("(at AT TIME ZONE 'Europe/Vienna')::date", true),
        ("extract(dow FROM at)", true),
        ("date_bin('5 min', at, '2024-01-01')", true),
        ("floor(extract(epoch FROM at) / 300) * 300", true),
        ("time_window(HOUR, 2, wall)", true),
        ("date_bin('5 min', at, '2024-01-01 00:00:00.5')", false),
        ("extract(second FROM at)", false),
        ("at::timestamp", false),
    ] {
        for zone in ["UTC", "Asia/Kathmandu"] {
            let plan = explain(&format!("SELECT {key}, count(*) FROM taps GROUP BY 1"), zone, false);
            assert_eq!(plan.contains("pre-aggregation"), is_coarse, "{zone}, {key}");
        }
    }
}
