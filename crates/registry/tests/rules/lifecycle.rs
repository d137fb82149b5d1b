//! A pack that is named in the configuration, and is also deployed, rolled back and altered by hand.

use super::{
    edge_cases::{edited, other_pack, with_ddl},
    *,
};
use tollgate_procedures::tasks::Task as _;
use tollgate_registry::schema_change::GIVEN_AT_START;
use tollgate_rules::model;
use tollgate_schema::{
    catalog::TopicSource,
    ddl::{self, DdlWarning},
    timestamp::MICROS_PER_DAY,
};
use tollgate_storage::Store;

/// Its rule has that limit, its table keeps rows for so many days, and two topics execute that procedure.
fn version(limit: u32, days: u32, procedure: &str) -> PackDef {
    let mut pack =
        edited("event =", &format!("procedure = '{procedure}'\nevent ="), "[kafka]\ntopic = 'own'");
    pack.files[0].1 = pack.files[0].1.replace("30", &days.to_string());
    pack.files[0].1 += &format!("CREATE TOPIC side EXECUTE PROCEDURE {procedure};");
    pack.files[1].1 = pack.files[1].1.replace("size > 5", &format!("size > {limit}"));
    pack
}

struct Node {
    store: Store,
    now_us: i64,
}

impl Node {
    fn with(files: &PackDef) -> Node {
        let mut node = Node { store: Store::new(Arc::default()), now_us: 0 };
        node.start(files);
        node
    }

    /// The packs that the log says stay as they are.
    fn start(&mut self, files: &PackDef) -> Vec<String> {
        self.start_with(Registry::new().pack(files).expect("a sound pack"))
    }

    fn start_with(&mut self, registry: Registry) -> Vec<String> {
        self.now_us += 1;
        let change = SchemaChange::by_schemas(&registry, &self.store, GIVEN_AT_START, self.now_us);
        let Some(mut change) = change.expect("it starts") else { return Vec::new() };
        change.run(&mut [&mut self.store]).expect("it can be done");
        change.kept_packs().to_vec()
    }

    fn change<T: ?Sized>(
        &mut self,
        by: impl Fn(&Registry, &T, i64) -> Result<(SchemaChange, Vec<DdlWarning>), SchemaChangeError>,
        what: &T,
    ) {
        self.now_us += 1;
        let (mut change, _) =
            by(&Registry::new().over(self.store.catalog().clone()), what, self.now_us).expect("it fits");
        change.run(&mut [&mut self.store]).expect("it can be done");
    }

    fn roll_back(&mut self, pack: &PackDef) {
        let described = |registry: &Registry, pack: &PackDef, now_us| {
            let (mut change, warnings) = SchemaChange::by_rules(registry, pack, now_us)?;
            change.describe(&deployments::Deployment::new(pack, deployments::DeploymentKind::Rollback));
            Ok((change, warnings))
        };
        self.change(described, pack);
    }

    fn shadow(&mut self, pack: &PackDef) -> Result<(), SchemaChangeError> {
        self.now_us += 1;
        let registry = Registry::new().over(self.store.catalog().clone());
        let in_force = &registry.catalog().packs[0];
        let mut change = SchemaChange::by_shadow(&registry, in_force, &pack.files, self.now_us)?;
        change.describe(&deployments::Deployment::new(pack, deployments::DeploymentKind::Shadow));
        change.run(&mut [&mut self.store]).expect("it can be done");
        Ok(())
    }

    /// Why a pack can't be deployed.
    fn refusal(&self, pack: &PackDef) -> String {
        let running = Registry::new().over(self.store.catalog().clone());
        SchemaChange::by_pack(&running, pack, self.now_us).map(drop).expect_err("it is refused").to_string()
    }

    fn is_warned(&self) -> bool {
        !rollback_warnings(self.store.catalog(), "things").is_empty()
    }

    fn has(&self, pack: &PackDef) -> bool {
        self.store.catalog().packs.iter().any(|known| ruleset(known) == ruleset(pack))
    }

    fn days(&self) -> i64 {
        let catalog = self.store.catalog();
        let ttl = catalog.table(catalog.find("things").expect("the table")).ttl.as_ref();
        ttl.expect("it has one").period_us / MICROS_PER_DAY
    }

    fn topics_execute(&self, procedure: &str) -> bool {
        let sources = Vec::from_iter(self.store.catalog().topics.iter().map(|topic| &topic.source));
        sources == [&TopicSource::Procedure(procedure.to_string()); 2]
    }
}

#[test]
fn new_files_are_compared_with_what_was_deployed_since_the_last_start() {
    let mut node = Node::with(&version(5, 60, "First"));
    node.change(SchemaChange::by_pack, &version(5, 1, "Second"));
    node.start(&version(6, 60, "First"));
    assert!(node.has(&version(6, 60, "First")) && node.topics_execute("First"));
    assert_eq!(node.days(), 60, "the file mends what the deployment has done");

    node.change(SchemaChange::by_pack, &version(6, 90, "First"));
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    let mut wider = version(6, 90, "First");
    wider.files[0].1 = wider.files[0].1.replacen(") USING", ", note VARCHAR(8)) USING", 1);
    node.start(&wider);
    assert!(node.has(&wider));
    assert_eq!(node.days(), 400, "the file says nothing new of it");
}

#[test]
fn a_rollback_takes_topics_back_and_the_next_schema_finds_the_tables_as_they_were_left() {
    let (first, second) = (version(5, 60, "First"), version(5, 1, "Second"));
    let (other_rule, other_topic) = (version(6, 60, "First"), version(5, 60, "Third"));
    for (next, days, procedure) in
        [(&other_rule, 1, "First"), (&other_topic, 60, "Third"), (&second, 1, "Second")]
    {
        let mut node = Node::with(&first);
        node.change(SchemaChange::by_pack, &second);
        node.roll_back(&first);
        assert!(node.topics_execute("First") && node.days() == 1 && node.is_warned());
        node.change(SchemaChange::by_pack, next);
        assert!(node.topics_execute(procedure) && node.days() == days, "{procedure}: {}", node.days());
        assert_eq!(node.is_warned(), next == &other_rule);
    }
}

#[test]
fn a_ttl_that_was_set_by_hand_outlives_a_version_that_does_not_declare_its_table() {
    let (first, mut second) = (version(5, 30, "First"), version(6, 30, "First"));
    second.files[0].1.clear();
    let mut node = Node::with(&first);
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    node.change(SchemaChange::by_pack, &second);
    node.roll_back(&first);
    node.change(SchemaChange::by_pack, &version(5, 30, "Third"));
    assert_eq!(node.days(), 400);
}

#[test]
fn a_start_does_not_bring_back_files_that_were_tried_and_taken_back() {
    let [good, bad, better] = [5, 0, 7].map(|limit| version(limit, 30, "Judge"));
    let mut node = Node::with(&good);
    node.change(SchemaChange::by_pack, &bad);
    node.roll_back(&good);
    assert_eq!(node.start(&bad), ["things"]);
    assert!(node.has(&good) && node.start(&bad).is_empty() && node.has(&good));
    for files in [&better, &bad] {
        assert!(
            node.start(files).is_empty() && node.has(files),
            "nobody has tried them since the last start"
        );
    }
    // To deploy the former files again takes the new ones back, too.
    node.change(SchemaChange::by_pack, &better);
    node.change(SchemaChange::by_pack, &bad);
    assert!(node.start(&better) == ["things"] && node.has(&bad));
    node.change(SchemaChange::by_pack, &good);
    node.change(SchemaChange::by_ddl, "DROP PACK things");
    assert!(node.start(&good) == ["things"] && !node.has(&good));
}

#[test]
fn new_rules_in_the_folder_keep_a_demotion_and_what_a_rollback_has_left() {
    let (first, mut commented) = (version(5, 60, "Judge"), version(5, 60, "Judge"));
    commented.files[1].1 += "# Only this is new.";
    let guard = model::Guard { per_million: 1, until_us: 0, is_demoted: true };
    let demoted = guards::ByRule::from([("things".to_string(), [("r0".to_string(), guard)].into())]);
    let [index, ttl] =
        ["CREATE INDEX by_size ON things (size)", "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at"];
    for (by_hand, wanted, days) in [(index, 60, 60), (ttl, 60, 400), (ttl, 1, 400)] {
        let mut node = Node::with(&first);
        node.change(SchemaChange::by_pack, &version(5, 1, "Judge"));
        node.roll_back(&guards::with(first.clone(), &demoted));
        node.start(&commented);
        assert!(node.has(&commented) && node.is_warned() && node.days() == 1);
        assert_eq!(guards::of(&node.store.catalog().packs[0]), demoted);
        node.change(SchemaChange::by_ddl, by_hand);
        node.start(&version(5, wanted, "Renamed"));
        assert_eq!(node.days(), days, "{by_hand}, then {wanted} days");
    }
}

#[test]
fn files_that_were_held_back_get_their_columns_when_they_follow_a_dropped_pack() {
    let (first, mut wider) = (version(5, 30, "Judge"), version(6, 30, "Judge"));
    wider.files[0].1 = wider.files[0].1.replacen(") USING", ", weight INTEGER) USING", 1);
    let mut node = Node::with(&first);
    node.change(SchemaChange::by_ddl, "ALTER TABLE things ALTER USING TTL 400 DAYS ON COLUMN at");
    node.shadow(&wider).expect("it fits");
    assert_eq!(node.start(&wider), ["things"]);
    node.change(SchemaChange::by_ddl, "DROP TOPIC side; DROP PACK things");
    wider.files[1].1 = wider.files[1].1.replace("size > 6", "weight > 6");
    node.start(&wider);
    assert!(node.has(&wider));
    assert_eq!(node.days(), 400, "the file says nothing new of it");
}

#[test]
fn a_shadow_is_refused_for_what_its_deployment_would_be() {
    let (first, mut mistaken) = (version(5, 30, "Judge"), version(5, 30, "Judge"));
    mistaken.files[1].1 = mistaken.files[1].1.replace("size > 5", "at > now - duration('1y')");
    let told = Node::with(&first).shadow(&mistaken).expect_err("it has a mistake").to_string();
    let deployed = check_pack(&Registry::new(), &mistaken).map(drop).expect_err("so it has").remove(0);
    assert!(told.contains(&format!("@shadow/{deployed}")), "{told}");
}

#[test]
fn a_pack_that_the_configuration_comes_to_name_keeps_what_was_deployed_after_its_files() {
    let [good, bad, better] = [5, 0, 7].map(|limit| version(limit, 30, "Judge"));
    for (files, in_force) in [(&bad, &good), (&better, &better)] {
        let mut node = Node::with(&bad);
        node.change(SchemaChange::by_pack, &good);
        node.start_with(Registry::new());
        node.start(files);
        assert!(node.has(in_force));
    }
}

#[test]
fn no_start_puts_a_waiting_proposal_in_force() {
    let [first, one, other] = [5, 6, 7].map(|limit| version(limit, 30, "Judge"));
    let mut node = Node::with(&first);
    for proposal in [&one, &other] {
        let line = deployments::Deployment::new(proposal, deployments::DeploymentKind::Proposal);
        node.now_us += 1;
        deployments::record(&mut node.store, &line, node.now_us).expect("it is written");
    }
    assert!([&one, &other].map(|files| node.start(files)) == [["things"]; 2] && node.has(&first));
}

#[test]
fn a_shadow_brings_back_nothing_that_was_dropped() {
    let first = version(5, 30, "Judge");
    let mut node = Node::with(&first);
    node.change(SchemaChange::by_ddl, "DROP TOPIC side");
    node.shadow(&version(6, 30, "Judge")).expect("it fits");
    assert_eq!(Vec::from_iter(node.store.catalog().topics.iter().map(|topic| &topic.name)), ["own"]);
}

#[test]
fn a_schema_reaches_neither_other_packs_nor_the_files_behind_it() {
    let other = PackDef { name: "other".to_string(), files: vec![("@guards.json".into(), "{}".into())] };
    let with_end = |end: &str| {
        let mut pack = version(5, 30, "Judge");
        pack.files[0].1 += end;
        pack.files.push(("z.txt".to_string(), "*/ \"; CREATE ROLE boss WITH ADMIN; SELECT \"".to_string()));
        check_pack(&Registry::new(), &pack).map(|(registry, _)| (registry.catalog().clone(), pack))
    };
    let found = with_end(&ddl::pack_text(&other)).map(drop).expect_err("it is refused");
    assert!(found[0].message.contains("nor other packs"), "{found:?}");
    assert!(with_end("/*").is_err());
    for end in ["SELECT \"", "INSERT INTO things (owner_id) VALUES (1)"] {
        let (catalog, pack) = with_end(end).unwrap_or_else(|found| panic!("{found:?}"));
        assert!(catalog.roles.is_empty() && catalog.packs == [pack], "{end}");
    }
}

#[test]
fn a_start_gives_a_pack_only_a_topic_that_nobody_else_keeps() {
    let with_topic = |topic: &str| edited("", "", &format!("[kafka]\ntopic = '{topic}'"));
    let both = |things: &PackDef, topic: &str| {
        let other = other_pack(&format!("[kafka]\ntopic = '{topic}'"));
        Registry::new().pack(things).and_then(|it| it.pack(&other)).expect("sound packs")
    };
    let mut node = Node::with(&with_topic("first"));
    node.change(SchemaChange::by_ddl, "CREATE OPAQUE TOPIC by_hand");
    let mut deployed = with_topic("deployed");
    deployed.files[0].1 += "CREATE TOPIC side EXECUTE PROCEDURE things.insert;";
    node.change(SchemaChange::by_pack, &deployed);
    let refusal = |registry: &Registry| {
        let start = SchemaChange::by_schemas(registry, &node.store, GIVEN_AT_START, 9);
        start.map(drop).expect_err("the topic is taken").to_string()
    };
    for (topic, remedy) in [("by_hand", "DROP TOPIC it"), ("deployed", "DROP PACK things")] {
        let error = refusal(&both(&with_topic("first"), topic));
        assert!(error.contains(remedy) && error.ends_with("with its former files first"), "{error}");
    }
    for (topic, remedy) in [("deployed", "DROP PACK things"), ("side", "deploy pack things without it")] {
        let of_file = Registry::new().schema("file", &format!("CREATE OPAQUE TOPIC {topic};"), []);
        assert!(refusal(&of_file.expect("a schema")).contains(remedy), "{topic}");
    }
    node.start_with(both(&with_topic("next"), "deployed"));
    let topics = &node.store.catalog().topics;
    assert!(["next", "deployed"].iter().all(|name| topics.iter().any(|topic| topic.name == *name)));
}

#[test]
fn a_topic_moves_from_a_schema_file_into_a_pack_and_comes_back_with_a_dropped_one() {
    let mut node = Node::with(&edited("", "", ""));
    node.start_with(Registry::new().schema("file", "CREATE OPAQUE TOPIC own;", []).expect("a schema"));
    node.start(&version(5, 30, "Judge"));
    assert!(node.topics_execute("Judge"));
    node.change(SchemaChange::by_ddl, "DROP PACK things");
    node.change(SchemaChange::by_pack, &version(6, 30, "Judge"));
}

#[test]
fn a_pack_whose_topic_was_dropped_neither_takes_it_back_nor_holds_up_the_next_owner() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let mut node = Node::with(&with_side("CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC side");
    node.change(SchemaChange::by_pack, &other_pack("[kafka]\ntopic = 'side'"));
    let again = with_side("CREATE TOPIC side EXECUTE PROCEDURE things.insert;");
    let files = Registry::new().pack(&again).expect("a sound pack");
    let start = SchemaChange::by_schemas(&files, &node.store, GIVEN_AT_START, 9).map(drop);
    for error in [start.expect_err("it is taken").to_string(), node.refusal(&again)] {
        assert!(error.contains("deploy pack others without it"), "{error}");
    }
    let running = Registry::new().over(node.store.catalog().clone());
    let by_ddl = SchemaChange::by_ddl(&running, "DROP TOPIC side; CREATE OPAQUE TOPIC side;", 9).map(drop);
    assert!(by_ddl.expect_err("it is taken").to_string().contains("the topic side does not execute"));
    node.start(&other_pack("[kafka]\ntopic = 'renamed'"));
}

#[test]
fn former_files_get_back_a_topic_that_they_left_as_it_is() {
    let schema = "CREATE TABLE notes (id BIGINT); CREATE PROCEDURE Note AS INSERT INTO notes VALUES (?);";
    let mut first = edited("", "", "");
    first.files[0].1 += "CREATE TOPIC side EXECUTE PROCEDURE Note;";
    let mut node = Node { store: Store::new(Arc::default()), now_us: 0 };
    for pack in [&first, &edited("", "", ""), &first] {
        node.start_with(
            Registry::new().schema("file", schema, []).and_then(|it| it.pack(pack)).expect("sound"),
        );
    }
    assert!(node.has(&first));
}

#[test]
fn to_name_a_compiled_procedure_gives_a_pack_no_right_to_its_topic() {
    let server = tollgate_metro::registry();
    let declaring = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    for mut pack in [
        declaring("CREATE PROCEDURE FROM CLASS metro.RechargeCard;"),
        declaring("CREATE PROCEDURE RechargeCard AS SELECT * FROM things;"),
        edited("event =", "asked_by = 'RechargeCard'\nevent =", ""),
    ] {
        pack.files[0].1 += "CREATE OPAQUE TOPIC RECHARGE;";
        let found = check_pack(&server, &pack).map(drop).expect_err("the topic is the server's");
        assert!(found[0].message.contains("is not this pack's"), "{found:?}");
    }
}

#[test]
fn a_schema_file_does_not_change_the_topic_of_a_pack_that_leaves_the_configuration() {
    let mut node = Node::with(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;"));
    let file = || Registry::new().schema("file", "CREATE OPAQUE PARTITIONED TOPIC side;", []).expect("sound");
    let start = SchemaChange::by_schemas(&file(), &node.store, GIVEN_AT_START, 9).map(drop);
    assert!(start.expect_err("the pack stays in force").to_string().contains("DROP PACK things"));
    node.start(&edited("", "", ""));
    node.start_with(file().pack(&edited("", "", "")).expect("a sound pack"));
    assert!(
        node.refusal(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;")).contains("DROP TOPIC it")
    );
}

#[test]
fn a_dropped_topic_is_whoever_makes_it_next_unless_a_policy_needs_it() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let mut node = Node::with(&with_side("CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC side; CREATE OPAQUE TOPIC side");
    assert!(node.refusal(&with_side("CREATE OPAQUE PARTITIONED TOPIC side;")).contains("DROP TOPIC it"));
    assert_eq!(deployments::history(&node.store, "things").len(), 1, "to lose a topic is no deployment");

    node.change(SchemaChange::by_pack, &edited("", "", "[kafka]\ntopic = 'own'"));
    node.change(SchemaChange::by_ddl, "DROP TOPIC own; CREATE TOPIC own EXECUTE PROCEDURE THINGS");
    node.change(SchemaChange::by_pack, &edited("size > 5", "size > 6", "[kafka]\ntopic = 'own'"));
}

#[test]
fn a_pack_keeps_a_topic_through_versions_without_it_and_through_a_shadow() {
    let mut node = Node::with(&with_ddl(edited("", "", ""), "CREATE OPAQUE TOPIC side;"));
    node.change(SchemaChange::by_pack, &edited("", "", ""));
    node.shadow(&edited("size > 5", "size > 6", "")).expect("it may watch");
    node.start(&edited("size > 5", "size > 7", ""));
    assert!(node.refusal(&other_pack("[kafka]\ntopic = 'side'")).contains("from pack things"));
    node.change(SchemaChange::by_pack, &edited("", "", "[kafka]\ntopic = 'side'"));
}

#[test]
fn a_start_gives_a_pack_a_topic_of_nobody_that_its_files_declare_as_it_is() {
    let with_side = |ddl: &str| with_ddl(edited("", "", ""), ddl);
    let (plain, partitioned) =
        (with_side("CREATE OPAQUE TOPIC side;"), with_side("CREATE OPAQUE PARTITIONED TOPIC side;"));
    let mut node = Node::with(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, "CREATE OPAQUE TOPIC side");
    node.change(SchemaChange::by_pack, &plain);
    assert!(node.refusal(&partitioned).contains("DROP TOPIC it"), "a deployment does not");
    node.start(&with_side("CREATE OPAQUE TOPIC side; -- now a file"));
    node.change(SchemaChange::by_pack, &partitioned);
}

#[test]
fn a_pack_gives_no_other_key_to_the_topic_of_an_administrator() {
    let stream = "CREATE STREAM s (a INTEGER, b INTEGER); CREATE TOPIC USING STREAM s KEYS";
    let mut node = Node::with(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, format!("{stream} (a)").as_str());
    assert!(node.refusal(&with_ddl(edited("", "", ""), &format!("{stream} (b);"))).contains("DROP TOPIC it"));
}

#[test]
fn a_start_gives_a_pack_no_topic_that_an_administrator_s_stream_is_exported_to() {
    let stream = |to: &str| format!("CREATE STREAM s EXPORT TO TOPIC {to} (a INTEGER, b INTEGER);");
    let mut node = Node::with(&edited("", "", ""));
    node.change(SchemaChange::by_ddl, stream("t WITH KEY (a)").as_str());
    for other in ["t WITH KEY (b)", "u"] {
        let files =
            Registry::new().pack(&with_ddl(edited("", "", ""), &stream(other))).expect("a sound pack");
        let start = SchemaChange::by_schemas(&files, &node.store, GIVEN_AT_START, 9).map(drop);
        assert!(start.expect_err(other).to_string().contains("DROP TOPIC it"), "{other}");
    }
}

#[test]
fn a_topic_that_goes_with_its_stream_is_no_longer_its_pack_s() {
    let ddl =
        |keys: &str| format!("CREATE STREAM s (a INTEGER, b INTEGER); CREATE TOPIC USING STREAM s {keys};");
    let mut node = Node::with(&with_ddl(edited("", "", ""), &ddl("")));
    node.change(SchemaChange::by_ddl, format!("DROP STREAM s CASCADE; {}", ddl("KEYS (a)")).as_str());
    assert!(node.refusal(&with_ddl(edited("", "", ""), &ddl("KEYS (b)"))).contains("DROP TOPIC it"));
}

#[test]
fn a_rollback_leaves_a_topic_that_is_no_longer_the_pack_s() {
    let with_side = |verb: &str| {
        with_ddl(edited("", "", ""), &format!("CREATE TOPIC side EXECUTE PROCEDURE things.{verb};"))
    };
    let mut node = Node::with(&with_side("delete"));
    node.change(SchemaChange::by_ddl, "DROP PACK things");
    node.change(SchemaChange::by_pack, &with_side("delete"));
    let before = node.store.catalog().topics.clone();
    node.roll_back(&with_side("insert"));
    assert!(node.has(&with_side("insert")) && node.store.catalog().topics == before);
}
