//! Tests that `rules deploy` and `rules pull` do not overwrite changes that the user has not seen.

use super::*;

const RULE: &str = "[[rule]]\nname = 'stop_the_ring'\nwhen = 'cents == 777'\naction = 'BLOCK'\n";

/// One person's copy of the pack `wallet`.
struct Checkout {
    directory: tempfile::TempDir,
    author: &'static str,
}

impl Checkout {
    fn empty(author: &'static str) -> Checkout {
        Checkout { directory: tempfile::tempdir().unwrap(), author }
    }

    fn new(author: &'static str) -> Checkout {
        let copy = Checkout::empty(author);
        fs::create_dir(copy.path("")).unwrap();
        for file in ["schema.sql", "spends.toml", "nightly.toml"] {
            fs::copy(pack_directory("wallet").join(file), copy.path(file)).unwrap();
        }

        copy
    }

    fn path(&self, file: &str) -> PathBuf {
        self.directory.path().join("wallet").join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn edit(&self, file: &str, edit: impl Fn(String) -> String) {
        fs::write(self.path(file), edit(self.read(file))).unwrap();
    }

    #[track_caller]
    fn run(&self, server: &Server, arguments: &str, succeeds: bool) -> String {
        let mut command = server.command(&["rules"]);
        command.args(arguments.split(' ')).arg(self.path("")).env("USER", self.author);
        let output = command.args(["--url", &server.http.to_string()]).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert_eq!(output.status.success(), succeeds, "{text}");
        text
    }
}

/// Returns a server and an engineer's outdated copy of the pack. The copy lacks a rule that an analyst
/// deployed later.
fn stale_checkout() -> (Server, Checkout) {
    let server = Server::start();
    let engineer = Checkout::new("engineer");
    let analyst = Checkout::empty("analyst");
    engineer.run(&server, "deploy", true);
    analyst.run(&server, "pull", true);
    analyst.edit("spends.toml", |text| text + RULE);
    analyst.run(&server, "deploy", true);

    (server, engineer)
}

#[test]
fn stale_deployment_lists_lost_changes_and_requires_force() {
    let (server, engineer) = stale_checkout();
    let untracked = Checkout::new("engineer");
    for (copy, arguments, succeeds) in
        [(&untracked, "deploy", false), (&engineer, "deploy", false), (&engineer, "deploy --force", true)]
    {
        copy.edit("spends.toml", |text| text.replace("50000", "40000"));
        let report = copy.run(&server, arguments, succeeds);
        assert!(report.contains("stop_the_ring") && report.contains("by analyst"), "{report}");
        assert_eq!(
            http::get(server.http, "/api/v1/packs").unwrap().body.contains("stop_the_ring"),
            !succeeds
        );
    }
}

#[test]
fn a_manual_merge_resolves_a_conflict_and_a_rollback_causes_one() {
    let (server, engineer) = stale_checkout();
    engineer.edit("spends.toml", |text| text.replace("50000", "40000") + RULE);
    engineer.run(&server, "deploy", true);
    engineer.run(&server, "rollback", true);
    assert!(engineer.run(&server, "deploy", false).contains("40000"));
}

#[test]
fn one_directory_deploys_to_several_servers() {
    let servers = [Server::start(), Server::start()];
    let copy = Checkout::new("engineer");
    for limit in ["500001", "500002", "500003"] {
        copy.edit("spends.toml", |text| text.replace("50000", limit));
        for server in &servers {
            assert!(!copy.run(server, "deploy", true).contains("overwrite"));
        }
    }
}

#[test]
fn pull_preserves_local_edits() {
    let (server, engineer) = stale_checkout();
    for file in ["spends.toml", "nightly.toml"] {
        engineer.edit(file, |text| text + "# mine\n");
    }

    let edited = engineer.read("spends.toml");
    assert!(engineer.run(&server, "pull", false).contains("your changes to spends.toml,"));
    assert_eq!(engineer.read("spends.toml"), edited);

    engineer.run(&server, "deploy", false);
    engineer.run(&server, "pull --force", true);
    assert_eq!(engineer.read("spends.toml.orig"), edited);
    assert!(
        engineer.read("spends.toml").ends_with(RULE) && engineer.read("nightly.toml").ends_with("# mine\n")
    );

    engineer.edit("spends.toml", |text| text.replace(RULE, ""));
    engineer.run(&server, "deploy", true);
}
