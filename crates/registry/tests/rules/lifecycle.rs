//! Tests of how a pack listed in the configuration interacts with restarts, deployments, rollbacks and manual
//! DDL, including topic ownership.

use super::{
    edge_cases::{edited, other_pack, with_ddl},
    *,
};
use tollgate_procedures::tasks::Task as _;
use tollgate_registry::schema_change::CONFIGURED_AT_START;
use tollgate_rules::model;
use tollgate_schema::{
    catalog::TopicSource,
    ddl::{self, DdlWarning},
    timestamp::MICROS_PER_DAY,
};
use tollgate_storage::Store;

/// Returns a pack with the given rule limit and TTL in days, and two topics that execute `procedure`.
fn version(limit: u32, ttl_days: u32, procedure: &str) -> PackDef {
    let mut pack =
        edited("event =", &format!("procedure = '{procedure}'\nevent ="), "[kafka]\ntopic = 'own'");
    pack.files[0].1 = pack.files[0].1.replace("30", &ttl_days.to_string());
    pack.files[0].1 += &format!("CREATE TOPIC side EXECUTE PROCEDURE {procedure};");
    pack.files[1].1 = pack.files[1].1.replace("size > 5", &format!("size > {limit}"));
    pack
}

struct Node {
    store: Store,
    now_us: i64,
}

impl Node {
    fn new(files: &PackDef) -> Node {
        let mut node = Node { store: Store::new(Arc::default()), now_us: 0 };
        node.start(files);
        node
    }

    /// Simulates a startup with `files`, and returns the names of the packs that were not updated.
    fn start(&mut self, files: &PackDef) -> Vec<String> {
        self.start_with(Registry::new().pack(files).unwrap())
    }

    fn start_with(&mut self, registry: Registry) -> Vec<String> {
        self.now_us += 1;
        let change = SchemaChange::by_schemas(&registry, &self.store, CONFIGURED_AT_START, self.now_us);
        let Some(mut change) = change.unwrap() else { return Vec::new() };
        change.run(&mut [&mut self.store]).unwrap();
        change.retained_packs().to_vec()
    }

    fn change<T>(
        &mut self,
        plan: impl Fn(&Registry, T, i64) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError>,
        input: T,
    ) {
        self.now_us += 1;
        let (mut change, _) =
            plan(&Registry::new().bind(self.store.catalog().clone()), input, self.now_us).unwrap();
        change.run(&mut [&mut self.store]).unwrap();
    }

    fn roll_back(&mut self, pack: &PackDef) {
        let described = |registry: &Registry, pack: &PackDef, now_us| {
            let (mut change, warnings) = SchemaChange::by_rules(registry, pack, now_us)?;
            change.set_deployment(&deployments::Deployment::new(pack, deployments::DeploymentKind::Rollback));
            Ok((change, warnings))
        };
        self.change(described, pack);
    }

    fn shadow(&mut self, pack: &PackDef) -> Result<(), SchemaChangeError> {
        self.now_us += 1;
        let registry = Registry::new().bind(self.store.catalog().clone());
        let active = &registry.catalog().packs[0];
        let mut change = SchemaChange::by_shadow(&registry, active, &pack.files, self.now_us)?;
        change.set_deployment(&deployments::Deployment::new(pack, deployments::DeploymentKind::Shadow));
        change.run(&mut [&mut self.store]).unwrap();
        Ok(())
    }

    /// Returns the error from deploying `pack`, which must fail.
    fn rejection(&self, pack: &PackDef) -> String {
        let running = Registry::new().bind(self.store.catalog().clone());
        SchemaChange::by_pack(&running, pack, self.now_us).map(drop).unwrap_err().to_string()
    }

    fn has_rollback_warning(&self) -> bool {
        !rollback_warnings(self.store.catalog(), "things").is_empty()
    }

    fn has(&self, pack: &PackDef) -> bool {
        self.store.catalog().packs.iter().any(|known| ruleset(known) == ruleset(pack))
    }

    fn ttl_days(&self) -> i64 {
        let catalog = self.store.catalog();
        let ttl = catalog.table(catalog.find("things").unwrap()).ttl.as_ref();
        ttl.unwrap().period_us / MICROS_PER_DAY
    }

    fn topics_execute(&self, procedure: &str) -> bool {
        let sources: Vec<_> = self.store.catalog().topics.iter().map(|topic| &topic.source).collect();
        sources == [&TopicSource::Procedure(procedure.to_string()); 2]
    }
}

#[test]
fn startup_compares_new_files_with_the_latest_deployment() {
    let mut node = Node::new(&version(5, 60, "First"));
    node.change(SchemaChange::by_pack, &version(5, 1, "Second"));
    node.start(&version(6, 60, "First"));
    assert!(node.has(&version(6, 60, "First")) && node.topics_execute("First"));
    assert_eq!(node.ttl_days(), 60, "the file overrides the deployed TTL");

    node.change(SchemaChange::by_pack, &version(6, 90, "First"));
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    let mut wider = version(6, 90, "First");
    wider.files[0].1 = wider.files[0].1.replacen(") USING", ", note VARCHAR(8)) USING", 1);
    node.start(&wider);
    assert!(node.has(&wider));
    assert_eq!(node.ttl_days(), 400, "the TTL in the file did not change");
}

#[test]
fn rollback_restores_topics_but_not_tables() {
    let first = version(5, 60, "First");
    let second = version(5, 1, "Second");
    let other_rule = version(6, 60, "First");
    let other_topic = version(5, 60, "Third");

    for (next, ttl_days, procedure) in
        [(&other_rule, 1, "First"), (&other_topic, 60, "Third"), (&second, 1, "Second")]
    {
        let mut node = Node::new(&first);
        node.change(SchemaChange::by_pack, &second);
        node.roll_back(&first);
        assert!(node.topics_execute("First") && node.ttl_days() == 1 && node.has_rollback_warning());

        node.change(SchemaChange::by_pack, next);
        assert!(
            node.topics_execute(procedure) && node.ttl_days() == ttl_days,
            "{procedure}: {}",
            node.ttl_days()
        );
        assert_eq!(node.has_rollback_warning(), next == &other_rule);
    }
}

#[test]
fn manual_ttl_survives_a_version_without_the_table() {
    let first = version(5, 30, "First");
    let mut second = version(6, 30, "First");
    second.files[0].1.clear();

    let mut node = Node::new(&first);
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    node.change(SchemaChange::by_pack, &second);
    node.roll_back(&first);
    node.change(SchemaChange::by_pack, &version(5, 30, "Third"));
    assert_eq!(node.ttl_days(), 400);
}

#[test]
fn startup_does_not_reapply_rolled_back_files() {
    let [good, bad, better] = [5, 0, 7].map(|limit| version(limit, 30, "Score"));
    let mut node = Node::new(&good);
    node.change(SchemaChange::by_pack, &bad);
    node.roll_back(&good);
    assert_eq!(node.start(&bad), ["things"]);
    assert!(node.has(&good) && node.start(&bad).is_empty() && node.has(&good));

    for files in [&better, &bad] {
        assert!(
            node.start(files).is_empty() && node.has(files),
            "these files were not deployed since the last startup"
        );
    }

    // Redeploying the previous files has the same effect as a rollback.
    node.change(SchemaChange::by_pack, &better);
    node.change(SchemaChange::by_pack, &bad);
    assert!(node.start(&better) == ["things"] && node.has(&bad));

    node.change(SchemaChange::by_pack, &good);
    node.change(SchemaChange::by_ddl, "DROP PACK things");
    assert!(node.start(&good) == ["things"] && !node.has(&good));
}

#[test]
fn edited_files_preserve_demotions_and_post_rollback_tables() {
    let first = version(5, 60, "Score");
    let mut commented = version(5, 60, "Score");
    commented.files[1].1 += "# Only this is new.";

    let guard = model::Guard { per_million: 1, until_us: 0, is_demoted: true };
    let demoted = guards::ByRule::from([("things".to_string(), [("r0".to_string(), guard)].into())]);
    let index = "CREATE INDEX by_size ON things (size)";
    let ttl = "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at";

    for (manual_ddl, wanted, ttl_days) in [(index, 60, 60), (ttl, 60, 400), (ttl, 1, 400)] {
        let mut node = Node::new(&first);
        node.change(SchemaChange::by_pack, &version(5, 1, "Score"));
        node.roll_back(&guards::with_guards(first.clone(), &demoted));
        node.start(&commented);
        assert!(node.has(&commented) && node.has_rollback_warning() && node.ttl_days() == 1);
        assert_eq!(guards::from_pack(&node.store.catalog().packs[0]), demoted);

        node.change(SchemaChange::by_ddl, manual_ddl);
        node.start(&version(5, wanted, "Renamed"));
        assert_eq!(node.ttl_days(), ttl_days, "{manual_ddl}, then {wanted} days");
    }
}

#[test]
fn skipped_files_add_their_columns_after_the_pack_is_dropped() {
    let first = version(5, 30, "Score");
    let mut wider = version(6, 30, "Score");
    wider.files[0].1 = wider.files[0].1.replacen(") USING", ", weight INTEGER) USING", 1);

    let mut node = Node::new(&first);
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    node.shadow(&wider).unwrap();
    assert_eq!(node.start(&wider), ["things"]);

    node.change(SchemaChange::by_ddl, "DROP TOPIC side; DROP PACK things");
    wider.files[1].1 = wider.files[1].1.replace("size > 6", "weight > 6");
    node.start(&wider);
    assert!(node.has(&wider));
    assert_eq!(node.ttl_days(), 400, "the TTL in the file did not change");
}

#[test]
fn shadow_is_validated_like_a_deployment() {
    let first = version(5, 30, "Score");
    let mut invalid = version(5, 30, "Score");
    invalid.files[1].1 = invalid.files[1].1.replace("size > 5", "at > now - duration('1y')");

    let error = Node::new(&first).shadow(&invalid).unwrap_err().to_string();
    let deployed = check_pack(&Registry::new(), &invalid).map(drop).unwrap_err().remove(0);
    assert!(error.contains(&format!("@shadow/{deployed}")), "{error}");
}

#[test]
fn newly_configured_pack_keeps_later_deployments() {
    let [good, bad, better] = [5, 0, 7].map(|limit| version(limit, 30, "Score"));
    for (files, active) in [(&bad, &good), (&better, &better)] {
        let mut node = Node::new(&bad);
        node.change(SchemaChange::by_pack, &good);
        node.start_with(Registry::new());
        node.start(files);
        assert!(node.has(active));
    }
}

#[test]
fn startup_does_not_activate_a_pending_proposal() {
    let [first, second, third] = [5, 6, 7].map(|limit| version(limit, 30, "Score"));
    let mut node = Node::new(&first);
    for proposal in [&second, &third] {
        let record = deployments::Deployment::new(proposal, deployments::DeploymentKind::Proposal);
        node.now_us += 1;
        deployments::record(&mut node.store, &record, node.now_us).unwrap();
    }

    assert!([&second, &third].map(|files| node.start(files)) == [["things"]; 2] && node.has(&first));
}

#[test]
fn shadow_does_not_recreate_a_dropped_topic() {
    let first = version(5, 30, "Score");
    let mut node = Node::new(&first);
    node.change(SchemaChange::by_ddl, "DROP TOPIC side");
    node.shadow(&version(6, 30, "Score")).unwrap();
    assert_eq!(Vec::from_iter(node.store.catalog().topics.iter().map(|topic| &topic.name)), ["own"]);
}

#[test]
fn pack_schema_cannot_inject_packs_or_statements() {
    let other = PackDef { name: "other".to_string(), files: vec![("@guards.json".into(), "{}".into())] };
    let with_end = |end: &str| {
        let mut pack = version(5, 30, "Score");
        pack.files[0].1 += end;
        pack.files.push(("z.txt".to_string(), "*/ \"; CREATE ROLE boss WITH ADMIN; SELECT \"".to_string()));
        check_pack(&Registry::new(), &pack).map(|(registry, _)| (registry.catalog().clone(), pack))
    };

    let found = with_end(&ddl::pack_text(&other)).map(drop).unwrap_err();
    assert!(found[0].message.contains("or other packs"), "{found:?}");
    assert!(with_end("/*").is_err());

    let found = with_end("INSERT INTO things (owner_id) VALUES (1)").map(drop).unwrap_err();
    assert!(found[0].message.contains("cannot contain rows"), "{found:?}");

    let (catalog, pack) = with_end("SELECT \"").unwrap_or_else(|found| panic!("{found:?}"));
    assert!(catalog.roles.is_empty() && catalog.packs == [pack]);
}

#[test]
fn startup_does_not_take_a_topic_from_its_owner() {
    let with_topic = |topic: &str| edited("", "", &format!("[kafka]\ntopic = '{topic}'"));
    let both = |things: &PackDef, topic: &str| {
        let other = other_pack(&format!("[kafka]\ntopic = '{topic}'"));
        Registry::new().pack(things).and_then(|registry| registry.pack(&other)).unwrap()
    };
    let mut node = Node::new(&with_topic("first"));
    node.change(SchemaChange::by_ddl, "CREATE OPAQUE TOPIC by_hand");

    let mut deployed = with_topic("deployed");
    deployed.files[0].1 += "CREATE TOPIC side EXECUTE PROCEDURE things.insert;";
    node.change(SchemaChange::by_pack, &deployed);

    let rejection = |registry: &Registry| {
        let start = SchemaChange::by_schemas(registry, &node.store, CONFIGURED_AT_START, 9);
        start.map(drop).unwrap_err().to_string()
    };

    for (topic, remedy) in [("by_hand", "its records with DROP TOPIC"), ("deployed", "DROP PACK things")] {
        let error = rejection(&both(&with_topic("first"), topic));
        assert!(error.contains(remedy) && error.ends_with("with its previous files"), "{error}");
    }

    for (topic, remedy) in
        [("deployed", "DROP PACK things"), ("side", "deploy pack things without the topic")]
    {
        let with_schema = Registry::new().schema("file", &format!("CREATE OPAQUE TOPIC {topic};"), []);
        assert!(rejection(&with_schema.unwrap()).contains(remedy), "{topic}");
    }

    node.start_with(both(&with_topic("next"), "deployed"));
    let topics = &node.store.catalog().topics;
    assert!(["next", "deployed"].iter().all(|name| topics.iter().any(|topic| topic.name == *name)));
}

#[test]
fn topic_moves_from_a_schema_file_to_a_pack_and_survives_redeployment() {
    let mut node = Node::new(&edited("", "", ""));
    node.start_with(Registry::new().schema("file", "CREATE OPAQUE TOPIC own;", []).unwrap());
    node.start(&version(5, 30, "Score"));
    assert!(node.topics_execute("Score"));

    node.change(SchemaChange::by_ddl, "DROP PACK things");
    node.change(SchemaChange::by_pack, &version(6, 30, "Score"));
}

#[test]
fn former_owner_cannot_reclaim_or_block_a_dropped_topic() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let mut node = Node::new(&with_side("CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC side");
    node.change(SchemaChange::by_pack, &other_pack("[kafka]\ntopic = 'side'"));

    let again = with_side("CREATE TOPIC side EXECUTE PROCEDURE things.insert;");
    let files = Registry::new().pack(&again).unwrap();
    let start = SchemaChange::by_schemas(&files, &node.store, CONFIGURED_AT_START, 9).map(drop);
    for error in [start.unwrap_err().to_string(), node.rejection(&again)] {
        assert!(error.contains("deploy pack others without the topic"), "{error}");
    }

    let running = Registry::new().bind(node.store.catalog().clone());
    let by_ddl = SchemaChange::by_ddl(&running, "DROP TOPIC side; CREATE OPAQUE TOPIC side;", 9).map(drop);
    assert!(by_ddl.unwrap_err().to_string().contains("topic side does not execute"));
    node.start(&other_pack("[kafka]\ntopic = 'renamed'"));
}

#[test]
fn previous_files_reclaim_an_unchanged_topic() {
    let schema = "CREATE TABLE notes (id BIGINT); CREATE PROCEDURE Note AS INSERT INTO notes VALUES (?);";
    let mut first = edited("", "", "");
    first.files[0].1 += "CREATE TOPIC side EXECUTE PROCEDURE Note;";

    let mut node = Node { store: Store::new(Arc::default()), now_us: 0 };
    for pack in [&first, &edited("", "", ""), &first] {
        node.start_with(
            Registry::new().schema("file", schema, []).and_then(|registry| registry.pack(pack)).unwrap(),
        );
    }

    assert!(node.has(&first));
}

#[test]
fn naming_a_compiled_procedure_does_not_grant_its_topic() {
    let server = tollgate_metro::registry();
    let declaring = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    for mut pack in [
        declaring("CREATE PROCEDURE FROM CLASS metro.RechargeCard;"),
        declaring("CREATE PROCEDURE RechargeCard AS SELECT * FROM things;"),
    ] {
        pack.files[0].1 += "CREATE OPAQUE TOPIC RECHARGE;";
        let found = check_pack(&server, &pack).map(drop).unwrap_err();
        assert!(found[0].message.contains("is not owned by this pack"), "{found:?}");
    }
}

#[test]
fn schema_file_cannot_change_the_topic_of_an_unconfigured_pack() {
    let mut node = Node::new(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;"));
    let file = || Registry::new().schema("file", "CREATE OPAQUE PARTITIONED TOPIC side;", []).unwrap();
    let start = SchemaChange::by_schemas(&file(), &node.store, CONFIGURED_AT_START, 9).map(drop);
    assert!(start.unwrap_err().to_string().contains("DROP PACK things"));

    node.start(&edited("", "", ""));
    node.start_with(file().pack(&edited("", "", "")).unwrap());
    assert!(
        node.rejection(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;"))
            .contains("its records with DROP TOPIC")
    );
}

#[test]
fn recreated_topic_changes_owner_unless_a_policy_needs_it() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let mut node = Node::new(&with_side("CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC side; CREATE OPAQUE TOPIC side");
    assert!(
        node.rejection(&with_side("CREATE OPAQUE PARTITIONED TOPIC side;"))
            .contains("its records with DROP TOPIC")
    );
    assert_eq!(deployments::history(&node.store, "things").len(), 1, "DROP TOPIC is not a deployment");

    node.change(SchemaChange::by_pack, &edited("", "", "[kafka]\ntopic = 'own'"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC own; CREATE TOPIC own EXECUTE PROCEDURE THINGS");
    node.change(SchemaChange::by_pack, &edited("size > 5", "size > 6", "[kafka]\ntopic = 'own'"));
}

#[test]
fn topic_ownership_survives_shadows_and_versions_without_the_topic() {
    let mut node = Node::new(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_pack, &edited("", "", ""));
    node.shadow(&edited("size > 5", "size > 6", "")).unwrap();
    node.start(&edited("size > 5", "size > 7", ""));
    assert!(node.rejection(&other_pack("[kafka]\ntopic = 'side'")).contains("from pack things"));
    node.change(SchemaChange::by_pack, &edited("", "", "[kafka]\ntopic = 'side'"));
}

#[test]
fn startup_adopts_an_identical_unowned_topic() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let plain = with_side("CREATE OPAQUE TOPIC side;");
    let partitioned = with_side("CREATE OPAQUE PARTITIONED TOPIC side;");
    let mut node = Node::new(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, "CREATE OPAQUE TOPIC side");
    node.change(SchemaChange::by_pack, &plain);
    assert!(
        node.rejection(&partitioned).contains("its records with DROP TOPIC"),
        "only startup adopts topics"
    );

    node.start(&with_side("CREATE OPAQUE TOPIC side; -- now a file"));
    node.change(SchemaChange::by_pack, &partitioned);
}

#[test]
fn pack_cannot_change_the_key_of_a_manually_created_topic() {
    let stream = "CREATE STREAM s (a INTEGER, b INTEGER); CREATE TOPIC USING STREAM s KEYS";
    let mut node = Node::new(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, format!("{stream} (a)").as_str());
    assert!(
        node.rejection(&with_ddl(edited("", "", ""), &format!("{stream} (b);")))
            .contains("its records with DROP TOPIC")
    );
}

#[test]
fn startup_cannot_change_a_manually_created_export_topic() {
    let stream = |to: &str| format!("CREATE STREAM s EXPORT TO TOPIC {to} (a INTEGER, b INTEGER);");
    let mut node = Node::new(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, stream("t WITH KEY (a)").as_str());
    for other in ["t WITH KEY (b)", "u"] {
        let files = Registry::new().pack(&with_ddl(edited("", "", ""), &stream(other))).unwrap();
        let start = SchemaChange::by_schemas(&files, &node.store, CONFIGURED_AT_START, 9).map(drop);
        assert!(start.expect_err(other).to_string().contains("its records with DROP TOPIC"), "{other}");
    }
}

#[test]
fn dropping_a_stream_releases_topic_ownership() {
    let ddl =
        |keys: &str| format!("CREATE STREAM s (a INTEGER, b INTEGER); CREATE TOPIC USING STREAM s {keys};");
    let mut node = Node::new(&with_ddl(edited("", "", ""), &ddl("")));
    node.change(SchemaChange::by_ddl, format!("DROP STREAM s CASCADE; {}", ddl("KEYS (a)")).as_str());
    assert!(
        node.rejection(&with_ddl(edited("", "", ""), &ddl("KEYS (b)")))
            .contains("its records with DROP TOPIC")
    );
}

#[test]
fn rollback_does_not_change_a_topic_the_pack_no_longer_owns() {
    let with_side = |verb: &str| {
        with_ddl(edited("", "", ""), &format!("CREATE TOPIC side EXECUTE PROCEDURE things.{verb};"))
    };
    let mut node = Node::new(&with_side("delete"));
    node.change(SchemaChange::by_ddl, "DROP PACK things");
    node.change(SchemaChange::by_pack, &with_side("delete"));

    let before = node.store.catalog().topics.clone();
    node.roll_back(&with_side("insert"));
    assert!(node.has(&with_side("insert")) && node.store.catalog().topics == before);
}

#[test]
fn policy_cannot_use_a_topic_that_executes_another_procedure() {
    let pack = edited("", "", "[kafka]\ntopic = 'taken'");
    let pack = with_ddl(pack, "CREATE TOPIC taken EXECUTE PROCEDURE things.insert;");
    let found = check_pack(&Registry::new(), &pack).map(drop).unwrap_err();
    assert!(found[0].message.starts_with("topic taken does not execute things"), "{found:?}");
}

#[test]
fn pack_cannot_take_over_a_topic() {
    let note = "CREATE PROCEDURE FROM CLASS notes.Note;";
    let first =
        with_ddl(edited("", "", "[kafka]\ntopic = 'own'"), &format!("CREATE OPAQUE TOPIC side; {note}"));
    let (registry, _) = check_pack(&Registry::new(), &first).unwrap();
    let by_schema = with_ddl(other_pack(""), "CREATE OPAQUE TOPIC own;");
    let by_policy = |topic: &str| other_pack(&format!("[kafka]\ntopic = '{topic}'"));

    for (pack, file) in [(by_policy("own"), ".toml"), (by_policy("side"), ".toml"), (by_schema, ".sql")] {
        let found = check_pack(&registry, &pack).map(drop).unwrap_err();
        assert!(
            found[0].file.ends_with(file) && found[0].message.contains("is not owned by this pack"),
            "{found:?}"
        );
    }

    assert!(check_pack(&registry, &by_policy("free")).is_ok());
    for ddl in ["CREATE OPAQUE TOPIC side;", note] {
        let found = check_pack(&registry, &with_ddl(other_pack(""), ddl)).map(drop).expect_err(ddl);
        assert!(found[0].message.contains("is already declared by pack things"), "{found:?}");
    }

    let server = Registry::new().schema("server", "CREATE OPAQUE TOPIC side;", []).unwrap();
    assert!(check_pack(&server, &by_policy("side")).is_err(), "the server schema owns the topic");

    let renamed = edited("event =", "procedure = 'Score'\nevent =", "[kafka]\ntopic = 'own'");
    assert!(check_pack(&registry, &renamed).is_ok(), "a pack can redefine its own topic");
}
