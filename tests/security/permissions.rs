//! Authorization tests, based on a table that checks every permission on every port.

use super::*;
use crate::support::kafka_client::{batch, produce_request};
use tollgate_protocol::kafka::{
    messages::{
        alter_configs::{AlterConfigsRequest, AlterConfigsResource},
        create_partitions::{CreatePartitionsRequest, CreatePartitionsTopic},
        create_topics::{CreatableTopic, CreateTopicsRequest},
        delete_groups::DeleteGroupsRequest,
        delete_records::{DeleteRecordsRequest, DeleteRecordsTopic},
        delete_topics::DeleteTopicsRequest,
        describe_groups::DescribeGroupsRequest,
        join_group::JoinGroupRequest,
        list_offsets::{ListOffsetsRequest, ListOffsetsTopic},
        metadata::{MetadataRequest, MetadataRequestTopic},
        offset_commit::{OffsetCommitRequest, OffsetCommitRequestTopic},
    },
    records::Compression,
};
use tollgate_registry::privileges::Permission;

/// Additional users and their grants. The test also creates one user per permission, named after it in lower
/// case. The role `vip` is used in `ALLOW` clauses.
const EXTRA_USERS: [(&str, &[&str]); 5] = [
    ("nobody", &[]),
    ("vip", &[]),
    ("caller", &["call:RechargeCard"]),
    ("reader", &["read:FRAUD"]),
    ("writer", &["write:RECHARGE"]),
];

const EVERYBODY: &str = "*";

/// The interface, the action, and the users other than `admin` who may perform it. `call` and `sql` actions
/// are tried on every port and endpoint that supports them.
const TABLE: &[(&str, &str, &str)] = &[
    ("call", "RechargeCard", "allproc caller"),
    ("call", "ValidateEntry", "allproc"),
    ("call", "STATIONS.select", "defaultprocread defaultproc sqlread sql"),
    ("call", "STATIONS.delete", "defaultproc sql"),
    ("call", "CARDS.select", ""),
    ("call", "@LoadMultipartitionTable", "defaultproc sql"),
    ("call", "@StreamRead", ""),
    ("call", "@Ping", EVERYBODY),
    ("call", "@SystemCatalog", EVERYBODY),
    ("call", "@Statistics", "monitor operate"),
    ("call", "@Resume", "operate"),
    ("call", "@Quiesce", "operate"),
    ("sql", "SELECT * FROM cards", "sqlread sql"),
    ("sql", "SELECT * FROM news", ""),
    ("sql", "SELECT * FROM news_count", ""),
    ("sql", "DELETE FROM stations", "sql"),
    ("sql", "SELECT * FROM stations; DELETE FROM stations", "sql"),
    ("sql", "DELETE FROM cards WHERE name = 'Ann'", ""),
    ("sql", "DROP TABLE nothing IF EXISTS", ""),
    ("http", "POST /mcp", "sqlread sql"),
    ("http", "POST /api/v1/sql", "sqlread sql"),
    ("http", "GET /api/v1/health", EVERYBODY),
    ("http", "GET /openapi.json", EVERYBODY),
    ("http", "GET /metrics", "monitor operate"),
    ("http", "GET /api/v1/status", "monitor operate"),
    ("http", "GET /api/v1/cluster", "monitor operate"),
    ("http", "POST /api/v1/cluster/transfer", "operate"),
    ("http", "POST /api/v1/admin/drain", "operate"),
    ("http", "POST /api/v1/admin/backup", "backup"),
    ("http", "POST /api/v1/admin/promote", "operate"),
    ("http", "POST /api/v1/bonus/claims", "allproc"),
    ("http", "GET /api/v1/decisions", "decisions review rules"),
    ("http", "GET /api/v1/decisions/groups?by=station_id", "decisions review rules"),
    ("http", "GET /api/v1/decisions/about/7", "decisions review rules"),
    ("http", "GET /api/v1/decisions/activity?policy=entry_fraud", "decisions review rules"),
    ("http", "GET /api/v1/casework", "decisions review rules"),
    ("http", "GET /api/v1/admin/backup", "monitor operate"),
    ("http", "GET /api/v1/packs", "decisions review rules"),
    ("http", "GET /api/v1/model-files", "decisions review rules"),
    ("http", "POST /api/v1/model-files/0/0", "rules"),
    ("http", "DELETE /api/v1/model-files/0", ""),
    ("http", "POST /api/v1/packs/bonus", "rules"),
    ("http", "POST /api/v1/packs/bonus/check", "rules"),
    ("http", "POST /api/v1/packs/bonus/edit", "rules"),
    ("http", "GET /api/v1/packs/bonus/drafts", "rules"),
    ("http", "PUT /api/v1/packs/bonus/drafts/a", "rules"),
    ("http", "POST /api/v1/packs/bonus/export", "rules"),
    ("http", "POST /api/v1/packs/bonus/rollback", "rules"),
    ("http", "DELETE /api/v1/packs/bonus/pending", "rules"),
    ("http", "POST /api/v1/packs/bonus/erase", ""),
    ("http", "GET /api/v1/decisions/drift", "decisions review rules"),
    ("http", "GET /api/v1/packs/bonus/policies/claims/drift", "decisions review rules"),
    ("http", "GET /api/v1/packs/bonus/policies/claims/reviews", "review"),
    ("http", "POST /api/v1/packs/bonus/policies/claims/labels", "review"),
    ("http", "POST /api/v1/packs/bonus/policies/claims/import", "rules"),
    ("http", "POST /api/v1/csv/rows", "rules"),
    ("http", "POST /api/v1/packs/bonus/ledgers/points/7/give", "review"),
    ("http", "GET /api/v1/entities/types", "decisions review rules"),
    ("http", "POST /api/v1/entities/block", "review"),
    ("http", "DELETE /api/v1/packs/bonus/ledgers/none", "rules"),
    ("http", "DELETE /api/v1/lists/none", "rules"),
    ("http", "GET /api/v1/lists", "review"),
    ("http", "POST /api/v1/lists/blocked", "review"),
    ("http", "POST /api/v1/tokens", "personal rules"),
    ("http", "GET /api/v1/tokens/data-key", ""),
    ("http", "GET /api/v1/streams/FRAUD", "streamread reader"),
    ("http", "GET /api/v1/streams/NEWS", "vip"),
    ("http", "GET /subjects", EVERYBODY),
    ("http", "POST /subjects/s/versions", "streamwrite"),
    ("http", "DELETE /subjects/s", ""),
    ("http", "GET /api/v1/audit", "audit"),
    ("http", "POST /api/v1/api-keys", ""),
    ("http", "POST /api/v1/webhooks", ""),
    ("http", "GET /api/v1/users", ""),
    ("http", "POST /api/v1/users/-", ""),
    ("http", "DELETE /api/v1/roles/none", ""),
    ("kafka", "Produce RECHARGE", "allproc caller writer"),
    ("kafka", "Produce plain", "streamwrite"),
    ("kafka", "Produce offers", "vip"),
    ("kafka", "Fetch FRAUD", "streamread reader"),
    ("kafka", "Fetch news", "vip"),
    ("kafka", "Fetch RECHARGE.errors", ""),
    ("kafka", "Metadata news", "vip monitor operate"),
    ("kafka", "ListOffsets news", "vip monitor operate"),
    ("kafka", "OffsetCommit FRAUD", "streamread reader"),
    ("kafka", "JoinGroup -", "streamread reader vip"),
    ("kafka", "DescribeGroups g", "streamread reader vip monitor operate"),
    ("kafka", "DeleteGroups g", ""),
    ("kafka", "CreateTopics plain", "streamwrite"),
    ("kafka", "CreatePartitions none", ""),
    ("kafka", "DeleteTopics none", ""),
    ("kafka", "DeleteRecords none", ""),
    ("kafka", "AlterConfigs none", ""),
];

/// Builds a request for one topic or group, and returns it with an API version that supports its fields.
fn kafka_request(api: &str, name: String) -> (i16, Request) {
    macro_rules! one {
        ($kind:ident { $($fields:tt)* }) => { vec![$kind { $($fields)*, ..Default::default() }] };
    }
    macro_rules! request {
        ($version:literal, $api:ident, $kind:ident { $($fields:tt)* }) => {
            ($version, Request::$api($kind { $($fields)*, ..Default::default() }))
        };
    }
    fn part<T: Default>() -> Vec<T> {
        vec![T::default()]
    }

    match api {
        "Produce" => {
            (9, produce_request(&[(&name, 0, batch(&["1,1,1".into()], Compression::None, None).into())]))
        }
        "Fetch" => (11, fetch_request(&name)),
        "Metadata" => request!(
            9,
            Metadata,
            MetadataRequest { topics: Some(one!(MetadataRequestTopic { name: Some(name) })) }
        ),
        "ListOffsets" => request!(
            5,
            ListOffsets,
            ListOffsetsRequest { topics: vec![ListOffsetsTopic { name, partitions: part() }] }
        ),
        "OffsetCommit" => request!(
            7,
            OffsetCommit,
            OffsetCommitRequest { topics: vec![OffsetCommitRequestTopic { name, partitions: part() }] }
        ),
        "JoinGroup" => request!(5, JoinGroup, JoinGroupRequest { group_id: String::new() }),
        "DescribeGroups" => request!(3, DescribeGroups, DescribeGroupsRequest { groups: vec![name] }),
        "DeleteGroups" => (1, Request::DeleteGroups(DeleteGroupsRequest { groups_names: vec![name] })),
        "CreateTopics" => {
            request!(4, CreateTopics, CreateTopicsRequest { topics: one!(CreatableTopic { name }) })
        }
        "CreatePartitions" => request!(
            1,
            CreatePartitions,
            CreatePartitionsRequest { topics: one!(CreatePartitionsTopic { name }) }
        ),
        "DeleteTopics" => request!(3, DeleteTopics, DeleteTopicsRequest { topic_names: vec![name] }),
        "DeleteRecords" => request!(
            1,
            DeleteRecords,
            DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name, partitions: part() }] }
        ),
        "AlterConfigs" => request!(
            1,
            AlterConfigs,
            AlterConfigsRequest { resources: one!(AlterConfigsResource { resource_name: name }) }
        ),
        other => panic!("{other}"),
    }
}

/// One user's connections to all ports.
struct UserClients<'a> {
    server: &'a Server,
    credentials: Credentials,
    volt: Connection,
    kafka: KafkaClient,
    postgres: PostgresClient,
}

impl UserClients<'_> {
    /// Returns whether each interface authorizes the action. A request that is authorized but then fails as
    /// invalid counts as allowed.
    fn is_allowed(&mut self, interface: &str, action: &str) -> Vec<bool> {
        let is_authorized = |text: &str| !text.contains(" may not ");
        let http = |method, path: &str, body: &str| {
            let reply = self.server.request(&self.credentials, method, path, body).unwrap();
            assert_ne!(reply.status, 401, "{path}: {}", reply.body);
            assert!(reply.status != 403 || !is_authorized(&reply.body), "{path}: {}", reply.body);
            is_authorized(&reply.body)
        };

        let (first, second) = action.split_once(' ').unwrap_or_default();
        let (procedure, parameters) = match interface {
            "http" => return vec![http(first, second, if first == "GET" { "" } else { "[" })],
            "kafka" => {
                let (version, request) = kafka_request(first, second.to_string());
                return vec![
                    !format!("{:?}", self.kafka.request(version, &request)).contains("AuthorizationFailed"),
                ];
            }
            "sql" => ("@AdHoc", vec![action]),
            _ => (action, Vec::new()),
        };

        let values: Vec<_> = parameters.iter().map(|text| Value::Varchar(text.to_string())).collect();
        let mut form = form_urlencoded::Serializer::new(String::new());
        let form = form
            .append_pair("Procedure", procedure)
            .append_pair("Parameters", &json!(parameters).to_string())
            .finish();

        let mut results = vec![
            is_authorized(&self.volt.call(procedure, &values).unwrap().status_text),
            http("POST", "/api/2.0/", &form),
        ];

        let statements = json!({ "sql": action }).to_string();
        if interface == "sql" {
            results.push(http("POST", "/api/v1/sql", &statements));
            results.push(is_authorized(&self.postgres.query(action)));
        }
        if !procedure.starts_with('@') {
            results.push(http("POST", &format!("/api/v1/procedures/{procedure}"), "["));
        }

        results
    }
}

#[test]
fn permissions_are_enforced_identically_on_every_port() {
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus").into()];
    let dynamic_sections = "[[kafka.topics]]\nname = 'plain'\n".to_string();
    let server = Server::with(&Settings { packs, dynamic_sections, ..secured() });
    administer(&server, "POST", "/api/v1/roles/vip", &json!({ "grants": [] }));
    run_sql(
        &server,
        "CREATE STREAM news (text VARCHAR(9)); CREATE TOPIC USING STREAM news ALLOW vip;
         CREATE VIEW news_count (text, n) AS SELECT text, COUNT(*) FROM news GROUP BY text;
         CREATE TOPIC offers EXECUTE PROCEDURE bets.insert ALLOW vip;",
    );

    let mut names = vec!["admin".to_string()];
    for permission in Permission::ALL.into_iter().filter(|permission| *permission != Permission::Admin) {
        // The prefix is needed because some permissions share their name with a built-in role.
        let name = permission.to_string().to_lowercase();
        administer(&server, "POST", &format!("/api/v1/roles/only_{name}"), &json!({ "grants": [name] }));
        add_user(&server, &name, &[&format!("only_{name}")]);
        assert!(
            TABLE.iter().any(|(.., allowed)| allowed.split(' ').any(|user| user == name)),
            "permission {name} is missing from TABLE"
        );
        names.push(name);
    }

    for (name, grants) in EXTRA_USERS {
        add_user_with(&server, name, grants);
        names.push(name.to_string());
    }

    let mut mismatches = Vec::new();
    for name in &names {
        let mut clients = UserClients {
            server: &server,
            credentials: user(name),
            volt: volt(&server, name),
            kafka: kafka(&server, name),
            postgres: postgres(&server, name),
        };

        for (interface, action, allowed) in TABLE {
            let is_allowed =
                name == "admin" || *allowed == EVERYBODY || allowed.split(' ').any(|user| user == name);
            let found = clients.is_allowed(interface, action);
            if found.contains(&!is_allowed) {
                mismatches.push(format!("{name}, {interface} {action}: {found:?}"));
            }
        }
    }

    assert!(mismatches.is_empty(), "{mismatches:#?}");
    for row in
        ["volt 127.0.0.1|call RechargeCard", "http 127.0.0.1|GET /metrics", "kafka 127.0.0.1|write RECHARGE"]
    {
        assert_recorded(&server, &format!("refusal|nobody|{row}"));
    }
}

#[test]
fn anonymous_clients_get_only_health_and_console_files() {
    let server = Server::with(&secured());
    for (_, action, _) in
        TABLE.iter().filter(|(interface, action, _)| *interface == "http" && !action.contains("health"))
    {
        let response = Exchange::send(&server, 1, action, &[], "");
        assert_eq!(response.reply.status, 401, "{action}");
        response.header("www-authenticate: Basic");
    }

    let status = |line, headers| Exchange::send(&server, 1, line, headers, "").reply.status;
    assert_eq!(status("GET /api/1.0/?Procedure=@Ping", &[]), 401);

    // Forge the client identity that a follower would forward: {"address":"127.0.0.1:1","user":"admin"}.
    assert_eq!(
        status(
            "GET /metrics",
            &["tollgate-voucher: eyJhZGRyZXNzIjoiMTI3LjAuMC4xOjEiLCJ1c2VyIjoiYWRtaW4ifQ=="]
        ),
        401
    );
    assert_eq!([status("GET /api/v1/health", &[]), status("GET /console/", &[])], [200; 2]);
    assert!(Connection::open_as(&server.volt.into(), &Credentials::default()).is_err());
    assert!(KafkaClient::connect(&server).try_request(11, &fetch_request("FRAUD")).is_err());
    assert!(PostgresClient::log_in(server.postgres, "", "").is_err());

    for port in ["http", "volt", "kafka", "postgres"] {
        assert_recorded(&server, &format!("login_refused||{port} 127.0.0.1"));
    }
}

#[test]
fn user_changes_apply_to_open_connections() {
    let server = Server::with(&secured());
    add_user_with(&server, "gate", &["SQLREAD", "STREAMREAD"]);
    let mut volt = volt(&server, "gate");
    let mut kafka = kafka(&server, "gate");
    assert!(ad_hoc::response(&mut volt, "SELECT * FROM stations").is_success());
    assert_eq!(fetch(&mut kafka, "FRAUD").error, ErrorCode::None);

    administer(&server, "POST", "/api/v1/roles/gate", &json!({ "grants": [] }));
    assert!(
        ad_hoc::response(&mut volt, "SELECT * FROM stations")
            .status_text
            .contains("requires a role with SQLREAD")
    );
    assert_eq!(fetch(&mut kafka, "FRAUD").error, ErrorCode::TopicAuthorizationFailed);

    administer(&server, "POST", "/api/v1/users/gate", &json!({ "disabled": true }));
    assert!(volt.call("@Ping", &[]).unwrap().status_text.contains("disabled"));
    assert!(kafka.try_request(11, &fetch_request("FRAUD")).is_err());
}

fn bonus_files(server: &Server) -> Json {
    let packs = administer(server, "GET", "/api/v1/packs", &json!({}));
    packs["packs"].as_array().unwrap().iter().find(|pack| pack["pack"] == "bonus").unwrap()["files"].clone()
}

#[test]
fn four_eyes_requires_two_authenticated_users() {
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus").into()];
    let server = Server::with(&Settings { packs, keys: "four_eyes = true", ..secured() });
    for name in ["ann", "bob"].iter() {
        add_user(&server, name, &["analyst"]);
    }

    let mut files = bonus_files(&server);
    files["claims.toml"] = files["claims.toml"].as_str().unwrap().replace(">= 3", ">= 4").into();

    let deploy = |name, author| {
        let body = json!({ "files": files, "author": author }).to_string();
        server.request(&user(name), "POST", "/api/v1/packs/bonus", &body).unwrap().status
    };

    add_user(&server, "eve", &["analyst"]);
    assert_eq!(deploy("eve", "eve"), 202);

    administer(&server, "DELETE", "/api/v1/users/eve", &json!({}));
    add_user(&server, "eve", &["analyst"]);
    assert_eq!(deploy("ann", "ann"), 202, "the proposal of a removed user does not count");
    assert_ne!(deploy("ann", "bob"), 200);
    assert_eq!(deploy("bob", "ann"), 200);
    assert_recorded(&server, "change|bob|http 127.0.0.1|done: POST /api/v1/packs/bonus");
    assert_recorded(&server, "change|bob|http 127.0.0.1|done: ALTER PACK bonus; after:");
}

#[test]
fn pack_cannot_escalate_author_privileges() {
    let packs = vec![concat!(env!("CARGO_MANIFEST_DIR"), "/procedures/packs/bonus").into()];
    let server = Server::with(&Settings { packs, ..secured() });
    add_user(&server, "ann", &["analyst"]);

    let deploy = |name: &str, file: &str, from: &str, to: &str| {
        let mut files = bonus_files(&server);
        files[file] = files[file].as_str().unwrap().replacen(from, to, 1).into();
        server
            .request(&user(name), "POST", "/api/v1/packs/bonus", &json!({ "files": files }).to_string())
            .unwrap()
    };

    let topic = "CREATE TOPIC mine EXECUTE PROCEDURE RechargeCard ALLOW analyst; CREATE TABLE";
    assert_eq!(deploy("ann", "schema.sql", "CREATE TABLE", topic).status, 403);
    assert_eq!(deploy("ann", "schema.sql", "(32 BYTES)", "(40 BYTES)").status, 403);

    let mut files = bonus_files(&server);
    files["schema.sql"] =
        format!("{} CREATE VIEW mine AS SELECT bonus FROM claims;", files["schema.sql"].as_str().unwrap())
            .into();

    let body = json!({ "files": files }).to_string();
    assert_eq!(server.request(&user("ann"), "POST", "/api/v1/packs/bonus", &body).unwrap().status, 403);
    assert_eq!(deploy("ann", "schema.sql", "-- An example", "-- Another").status, 200);
    assert_eq!(deploy("admin", "schema.sql", "(32 BYTES)", "(40 BYTES)").status, 200);

    let accounts = "[entities]\nuser = { column = \"bonus\", row = \"tollgate_accounts\" }";
    let rejection = deploy("admin", "claims.toml", "[entities]", accounts);
    assert!(rejection.body.contains("unknown table tollgate_accounts"), "{}", rejection.body);
}

/// Catches a system procedure that is mistakenly not marked as internal, which would let any user with the
/// DEFAULTPROC permission call it.
#[test]
fn only_listed_system_procedures_are_callable() {
    let registry = tollgate::product_registry();
    let callable =
        registry.named().filter(|found| found.procedure.name.starts_with('@') && !found.procedure.internal);
    let mut callable: Vec<_> =
        callable.map(|found| format!("{} {}", found.procedure.name, found.permission())).collect();
    callable.sort();
    assert_eq!(
        callable,
        [
            "@LoadMultipartitionTable DEFAULTPROC",
            "@LoadSinglepartitionTable DEFAULTPROC",
            "@StreamBounds ADMIN",
            "@StreamRead ADMIN"
        ]
    );
}

#[test]
fn dry_run_requires_its_own_grant_and_personal_for_personal_features() {
    let server = Server::with(&secured());
    let schema = "CREATE TABLE pays (who BIGINT NOT NULL, age BIGINT PERSONAL, at TIMESTAMP NOT NULL);
        PARTITION TABLE pays ON COLUMN who;
        CREATE INDEX pays_in_order ON pays (who, at);";
    let policy = "policy = 'Pay'\nevent = { table = 'pays', time = 'at' }\notherwise = { action = 'PASS' }
        http = { path = '/pay', answer = { ok = 'adult' } }\nfeatures = { adult = 'age >= 18' }";

    administer(
        &server,
        "POST",
        "/api/v1/packs/shop",
        &json!({ "files": { "schema.sql": schema, "pay.toml": policy } }),
    );

    for (name, grants, expected) in [
        ("shop", ["call:Pay", "PERSONAL"], "ALLPROC or call:Pay.dry_run"),
        ("tester", ["call:Pay.dry_run", "MONITOR"], "features derive from personal columns"),
        ("author", ["call:Pay.dry_run", "PERSONAL"], r#"{"ok":true,"features":{"adult":true},"models":{}}"#),
    ] {
        administer(&server, "POST", &format!("/api/v1/roles/{name}"), &json!({ "grants": grants }));
        add_user(&server, name, &[name]);
        let response =
            server.request(&user(name), "POST", "/pay?dry_run=true", r#"{"who":1,"age":30}"#).unwrap();
        assert!(response.body.contains(expected), "{}", response.body);
    }
}
