//! Runs several servers as the cells of one deployment, and provides a pack that qualifies for them.

use super::{Server, Settings, cluster::run_cli, programs};
use serde_json::{Value as Json, json};
use std::{fs, path::Path};

pub(crate) const TOPIC_PARTITIONS: i32 = 8;

const SCHEMA: &str = "
    CREATE TABLE pays (id BIGINT NOT NULL, tenant VARCHAR(9) NOT NULL, card BIGINT NOT NULL,
      shop BIGINT NOT NULL, country BIGINT NOT NULL, at TIMESTAMP NOT NULL, action VARCHAR(9));
    PARTITION TABLE pays ON COLUMN card;
    CREATE INDEX by_card ON pays (card, at);
    CREATE INDEX by_shop ON pays (shop, at);
    CREATE TABLE countries (country BIGINT NOT NULL, risk INTEGER NOT NULL, PRIMARY KEY (country));
    CREATE STREAM decided (id BIGINT NOT NULL);";

/// A policy whose entities lie within a tenant, except for one that is reference data.
pub(crate) const POLICY: &str = r#"
    policy = "pay"
    event = { table = "pays", time = "at", id = "id", time_mode = "any" }
    entities.buyer = { column = "card", within = "tenant" }
    entities.seller = { column = "shop", within = "tenant" }
    entities.origin = { column = "country", row = "countries" }
    http.path = "/pay"
    publish.stream = "decided"
    lists.blocked = "card"
    penalties.heat = { of = "buyer", lasts = "7d" }
    otherwise.action = "PASS"
    rule = [
        { name = "listed", when = "card in lists.blocked", action = "LISTED" },
        { name = "abroad", when = "origin.risk > 0", action = "ABROAD", give = { heat = 1 } },
        { name = "hot", when = "buyer.heat > 0", action = "HOT" },
        { name = "busy", when = "seller.pays.within('1h').size() >= 3", action = "BUSY" },
    ]"#;

/// Writes the pack `shop` with the given policy, and returns its directory.
pub(crate) fn write_pack(parent: &Path, policy: &str) -> String {
    let pack = parent.join("shop");
    fs::create_dir_all(&pack).unwrap();
    fs::write(pack.join("schema.sql"), SCHEMA).unwrap();
    fs::write(pack.join("pay.toml"), policy).unwrap();
    pack.display().to_string()
}

/// Returns an event of [`POLICY`]. There are 400 tenants, each with three cards and two shops.
pub(crate) fn payment(id: i64) -> Json {
    let tenant = id % 400;
    let round = id / 400;
    json!({
        "id": id,
        "tenant": format!("t{tenant}"),
        "card": tenant * 10 + round % 3,
        "shop": tenant * 10 + round % 2,
        "country": id % 13,
        "at": format!("2026-03-02T10:{round:02}:00Z"),
    })
}

/// A cell's name and its topic partitions.
type Entry = (&'static str, &'static str);

/// Replaces the `[cell]` section, which is the last one, of every node of every cell.
pub(crate) fn write_maps(key: &str, cells: &[(Entry, Vec<&Server>)]) {
    let entry = |((name, partitions), nodes): &(Entry, Vec<&Server>)| {
        let urls = Vec::from_iter(nodes.iter().map(|node| format!("http://{}", node.http)));
        format!("[[cell.map]]\nname = '{name}'\nurls = {urls:?}\npartitions = '{partitions}'\n")
    };
    let map = String::from_iter(cells.iter().map(entry));

    for ((name, _), nodes) in cells {
        let cell = format!(
            "[cell]\nname = '{name}'\nkey = '{key}'\npartitioner = 'murmur2'\n\
             topic_partitions = {TOPIC_PARTITIONS}\n"
        );
        for node in nodes {
            let file = node.data_directory().with_file_name("tollgate.toml");
            let config = fs::read_to_string(&file).unwrap();
            let config = config.split("[cell]").next().unwrap();
            fs::write(file, format!("{config}{cell}{map}")).unwrap();
        }
    }
}

/// Cells whose producers use the partitioner of the Java client.
pub(crate) struct Cells {
    key: &'static str,
    settings: Settings,
    entries: Vec<Entry>,
    pub(crate) servers: Vec<Server>,
}

impl Cells {
    pub(crate) fn start(key: &'static str, entries: &[Entry], settings: Settings) -> Cells {
        let servers = entries.iter().map(|_| Server::prepare(&settings)).collect();
        let mut cells = Cells { key, settings, entries: entries.to_vec(), servers };
        cells.write_maps();
        cells.restart();
        cells
    }

    /// Starts cells for the pack of [`write_pack`], with further configuration sections.
    pub(crate) fn by_tenant(entries: &[Entry], dynamic_sections: String) -> Cells {
        let settings = Settings { keys: "compiled_schemas = false", dynamic_sections, ..Settings::default() };
        Cells::start("tenant", entries, settings)
    }

    fn write_maps(&self) {
        let cells = self.entries.iter().zip(&self.servers).map(|(entry, server)| (*entry, vec![server]));
        write_maps(self.key, &Vec::from_iter(cells));
    }

    fn restart(&mut self) {
        self.servers.iter_mut().for_each(Server::spawn);
        self.servers.iter_mut().for_each(Server::wait_until_healthy);
    }

    /// Replaces the first cell with two that are restored from its backup, and restarts the others with the
    /// new map. The new cells come last.
    pub(crate) fn split_first(&mut self, halves: [Entry; 2]) {
        let backup = tempfile::tempdir().unwrap();
        let location = backup.path().to_str().unwrap();
        run_cli(&self.servers[0], &["backup", location]);
        for server in &mut self.servers {
            assert!(server.stop().success());
        }

        self.entries.remove(0);
        self.servers.remove(0);
        self.entries.extend(halves);
        self.servers.extend(halves.map(|_| Server::prepare(&self.settings)));
        self.write_maps();

        for server in self.servers.iter().rev().take(halves.len()) {
            let output = programs::run(&mut server.command(&[
                "restore",
                location,
                "--data-dir",
                "data",
                "--cell",
                "tollgate.toml",
            ]));
            assert!(output.contains("serve --config tollgate.toml --data-dir data`\n"), "{output}");
        }

        self.restart();
        for server in self.servers.iter().rev().take(halves.len()) {
            assert!(run_cli(server, &["promote"]).starts_with("promoted"));
        }
    }

    /// Builds `tollgate cells ACTION` with further arguments.
    pub(crate) fn command(&self, action: &str, arguments: &[&str]) -> std::process::Command {
        let first = &self.servers[0];
        let mut command = first.command(&["cells", action, "--url", &first.http.to_string()]);
        command.args(arguments);
        command
    }

    /// Runs a command on every cell, and asserts that it succeeds.
    pub(crate) fn run(&self, arguments: &[&str]) -> String {
        programs::run(&mut self.command("run", arguments))
    }

    /// Sends an event to the first cell, and follows its referral.
    pub(crate) fn decide(&self, event: &Json) {
        let reply = self.servers[0].post("/pay", event);
        if reply.status != 200 {
            assert_eq!(reply.status, 421, "{}", reply.body);
            let url = &reply.json()["error"]["cell"]["urls"][0];
            let owner = self.servers.iter().find(|server| *url == format!("http://{}", server.http));
            owner.expect("the owner is a cell").post_ok("/pay", event);
        }
    }
}
