//! The token key across restarts, restores, rotations and failovers. A node must compute the database's
//! tokens or none.

use crate::support::{
    Server, Settings,
    cluster::{self, Cluster},
    files, http, programs, wait,
};
use serde_json::{Value as Json, json};
use std::{fs, path::Path};
use tollgate_cluster::consensus::Ineligibility;

const STOLEN: &str = "4111111111111111";
const GENUINE: &str = "5555555555554444";

const KEYS: &str = "printf %040d 1 >first.key; printf %040d 2 >second.key";
const FIRST_KEY: &str = "token_key_file = 'first.key'";
const SECOND_KEY: &str = "token_key_command = 'printf %040d 2'";
const NO_KEY: &str = "# no key";
const WRONG_KEY: &str = "wrong token key: the database requires the key with fingerprint ";

const SCHEMA: &str = "
    CREATE TABLE pays (card VARCHAR(36) NOT NULL, id BIGINT NOT NULL, at TIMESTAMP NOT NULL);
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX of_card ON pays (card, at);";

const POLICY: &str = r#"
    policy = 'pay'
    event = { table = 'pays', time = 'at', id = 'id', tokens = ['card'] }
    entities.holder = 'card'
    http.path = '/pay'
    lists.stolen = 'card'
    otherwise.action = 'PASS'
    let.seen = 'holder.pays.within("1h").size()'
    [[rule]]
    name = 'stolen'
    when = 'card in lists.stolen'
    reason = 'seen {seen}'
    action = 'REJECT'"#;

fn settings(keys: &'static str) -> Settings {
    Settings { keys, shell: KEYS, sections: "[snapshot]\ninline_bytes = 0\n", ..Settings::default() }
}

fn pay(server: &Server, card: &str, id: u32) -> Json {
    server.post_ok("/pay", &json!({ "card": card, "id": id }))
}

fn stolen_token(server: &Server) -> String {
    let response = server.post_ok("/api/v1/tokens", &json!({ "numbers": [STOLEN] }));
    response["tokens"][0].as_str().unwrap().to_string()
}

fn block_stolen_card(server: &Server) {
    server.post_ok("/api/v1/lists/stolen", &json!({ "put": [{ "entry": STOLEN }] }));
}

/// Checks that the server does not start with `line` in place of `configured`, and returns what it logged.
fn refusal(server: &mut Server, configured: &str, line: &str) -> String {
    let logged_bytes = server.log().len();
    server.change_config(configured, line);
    server.spawn();
    assert!(!server.wait_for_exit().success());
    server.change_config(line, configured);
    server.log().split_off(logged_bytes)
}

/// Backs up a database with two payments of the stolen card: one on disk and one in the log. Also returns
/// their responses.
fn backed_up() -> (Server, [Json; 2]) {
    let server = Server::with(&settings(FIRST_KEY));
    server.post_ok("/api/v1/packs/p", &json!({ "files": { "schema.sql": SCHEMA, "pay.toml": POLICY } }));
    block_stolen_card(&server);

    let flushed = pay(&server, STOLEN, 0);
    server.post_ok("/api/v1/admin/snapshot", &json!({}));
    let logged = pay(&server, STOLEN, 1);

    programs::run(&mut server.command(&["backup", "copy", "--url", &format!("http://{}", server.http)]));
    (server, [flushed, logged])
}

/// Returns the command that restores the backup of `source` into `target`. It runs in the source's directory.
fn restore(source: &Server, target: &Server, options: &[&str]) -> std::process::Command {
    let mut command = source.command(&["restore", "copy", "--data-dir"]);
    command.arg(target.data_directory()).args(options);
    command
}

#[test]
fn restored_database_starts_only_with_its_token_key() {
    let (source, _) = backed_up();
    for partitions in [4, 3] {
        let mut server = Server::prepare(&Settings { partitions, ..settings(FIRST_KEY) });
        programs::run(&mut restore(&source, &server, &["--partitions", &partitions.to_string()]));

        assert!(refusal(&mut server, FIRST_KEY, SECOND_KEY).contains(WRONG_KEY));
        assert!(refusal(&mut server, FIRST_KEY, NO_KEY).contains("but none is configured"));

        server.restart();
        assert_eq!(pay(&server, STOLEN, 2)["reasons"], json!(["seen 2"]));
    }
}

#[test]
fn rotation_preserves_history_and_retires_the_old_key() {
    const ROTATE: [&str; 2] = ["--new-token-key-command", "cat second.key"];

    let (source, responses) = backed_up();
    let mut server = Server::prepare(&settings(SECOND_KEY));

    source.change_config(FIRST_KEY, "token_key_command = 'printf %040d 3'");
    let output = restore(&source, &server, &ROTATE).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    let old_fingerprint = &error.split_once(WRONG_KEY).expect(&error).1[..16];
    assert!(!output.status.success() && !server.data_directory().exists());

    source.change_config("%040d 3", "%040d 1");
    programs::run(&mut restore(&source, &server, &ROTATE));

    // The fingerprint is stored next to the data key that the old key can decrypt.
    let has_old_key = |server: &Server| files::contents(&server.data_directory()).contains(old_fingerprint);
    assert!(has_old_key(&source) && !has_old_key(&server));
    assert!(refusal(&mut server, SECOND_KEY, FIRST_KEY).contains(WRONG_KEY));

    server.restart();
    assert_eq!([0, 1].map(|id| pay(&server, STOLEN, id)), responses, "retries find their decisions");
    assert_eq!(pay(&server, STOLEN, 2)["reasons"], json!(["seen 2"]));
    assert_eq!(pay(&server, GENUINE, 3)["action"], "PASS");

    server.post_ok("/api/v1/admin/snapshot", &json!({}));
    server.kill();
    server.restart();
    assert_eq!(pay(&server, STOLEN, 4)["reasons"], json!(["seen 3"]));
}

#[test]
fn resetting_tokens_needs_no_old_key_and_changes_the_tokens() {
    let (source, _) = backed_up();
    source.change_config(FIRST_KEY, NO_KEY);

    let mut server = Server::prepare(&settings(SECOND_KEY));
    programs::run(&mut restore(&source, &server, &["--new-token-key-file", "second.key", "--reset-tokens"]));
    server.restart();

    block_stolen_card(&server);
    assert_eq!(pay(&server, STOLEN, 2)["reasons"], json!(["seen 0"]));

    // An old token finds its rows, but cannot evade the list.
    let old = stolen_token(&source);
    let rejected = server.post("/pay", &json!({ "card": old, "id": 3 }));
    assert!(rejected.body.contains("before a token reset"), "{}", rejected.body);
    assert_eq!(
        server.volt_sql(&format!("SELECT COUNT(*) FROM pays WHERE card = '{old}'")),
        Some(2i64.into())
    );
}

#[test]
fn new_database_can_share_the_data_key() {
    let source = Server::with(&settings(FIRST_KEY));
    let exported = http::get(source.http, "/api/v1/tokens/data-key").unwrap().json();
    let shared = format!("{FIRST_KEY}\ntoken_data_key = {}", exported["token_data_key"]);

    let mut server = Server::prepare(&settings(FIRST_KEY));
    server.change_config(FIRST_KEY, &shared);
    assert!(refusal(&mut server, FIRST_KEY, SECOND_KEY).contains("encrypted with another token key"));
    server.restart();
    let token = stolen_token(&source);
    assert_eq!(stolen_token(&server), token);

    // The first digit of the key ID tells databases apart.
    let digit = if &token[28..29] == "0" { "1" } else { "0" };
    let list =
        format!("lists.stolen = {{ of = 'card', first = ['{}{digit}{}'] }}", &token[..28], &token[29..]);
    let pack = server.data_directory().with_file_name("p");
    write_pack(&pack);
    fs::write(pack.join("pay.toml"), POLICY.replace("lists.stolen = 'card'", &list)).unwrap();
    server.stop();
    assert!(refusal(&mut server, "packs = []", "packs = ['p']").contains("token of another database"));

    let mut existing = Server::with(&settings(FIRST_KEY));
    assert_ne!(stolen_token(&existing), token);
    existing.stop();
    assert!(refusal(&mut existing, FIRST_KEY, &shared).contains("already has another data key"));
}

fn write_pack(directory: &Path) {
    fs::create_dir(directory).unwrap();
    fs::write(directory.join("schema.sql"), SCHEMA).unwrap();
    fs::write(directory.join("pay.toml"), POLICY).unwrap();
}

#[test]
fn members_without_the_token_key_vote_but_do_not_lead() {
    let mut cluster = Cluster::start(&settings(NO_KEY));
    let keyless = cluster.leader();
    let wrong = (keyless + 1) % 3;
    let right = (keyless + 2) % 3;

    // The database has no data key yet, so any token key is accepted at startup.
    write_pack(&cluster.nodes[right].data_directory().with_file_name("p"));
    cluster.nodes[right].change_config("packs = []", "packs = ['p']");
    for (index, line) in [(wrong, SECOND_KEY), (right, FIRST_KEY)] {
        cluster.nodes[index].kill();
        cluster.nodes[index].change_config(NO_KEY, line);
        cluster.nodes[index].restart();
        cluster.leader();
    }

    cluster::transfer(&cluster.nodes[right], &right.to_string());
    cluster.leader();
    block_stolen_card(&cluster.nodes[right]);

    cluster.nodes[right].kill();
    let refusing = || {
        let nodes = cluster::report(&cluster.nodes[wrong]).nodes;
        nodes.iter().filter(|node| node.view.impediment == Some(Ineligibility::Key)).count()
    };
    wait::until_true(|| refusing() == 2).expect("both remaining nodes decline the leadership");
    cluster.nodes[wrong].wait_for_log(WRONG_KEY);
    cluster.nodes[keyless].wait_for_log("no token key is configured");

    cluster.nodes[right].restart();
    let request = json!({ "card": STOLEN, "id": 0 });
    let decided =
        wait::until(|| Some(cluster.nodes[wrong].post("/pay", &request)).filter(|reply| reply.status == 200));
    assert_eq!(decided.expect("the node with the key leads again").json()["action"], "REJECT");
}
