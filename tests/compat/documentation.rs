//! Builds the book, and runs the README and the tutorials as a reader would.
//!
//! In a `console` block, `$ ` starts a command and the following lines are its expected output, where `...`
//! matches any text. A block introduced by "Create `PATH`:" or "Append to `PATH`:" is written to that file.
//! Each page runs in its own network namespace, so its commands can use the default ports.

use super::tools;
use crate::support::{documents, programs};
use std::{path::Path, process::Command};

const TUTORIAL: &str = "docs/getting-started/tutorial.md";
const SEPARATOR: &str = "--- end of step ---";

/// Substitutes the binary under test for both documented ways to run Tollgate. The demo can overload an
/// unoptimized server, so curl retries after status 503.
const PRELUDE: &str = r#"
exec 2>&1
ip link set lo up
tollgate() { "$TOLLGATE" "$@"; }
cargo() { test "$1" = tollgate && "$TOLLGATE" "${@:2}"; }
curl() { command curl --silent --show-error --retry 30 --noproxy '*' "$@"; }
python() { "$PYTHON" "$@"; }
wait_for_server() { curl --fail --retry 180 --retry-delay 1 --retry-all-errors 127.0.0.1:8080/api/v1/health; }
"#;

struct Step {
    command: String,
    expected: String,
}

fn parse_steps(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for pair in page.split("```").collect::<Vec<_>>().as_chunks::<2>().0 {
        let (language, block) = pair[1].split_once('\n').unwrap();
        for (instruction, redirect) in [("Create `", ">"), ("Append to `", ">>")] {
            let prose = pair[0].trim_end().strip_suffix("`:");
            if let Some((_, path)) = prose.and_then(|prose| prose.rsplit_once(instruction)) {
                let command = format!("cat {redirect} {path} <<'EOF'\n{block}EOF");
                steps.push(Step { command, expected: String::new() });
            }
        }

        if language == "console" {
            for step in format!("\n{block}").replace("\\\n", "").split("\n$ ").skip(1) {
                let (command, expected) = step.split_once('\n').unwrap_or((step, ""));
                steps.push(Step { command: command.to_owned(), expected: expected.to_owned() });
            }
        }
    }

    steps
}

/// Returns whether `output` contains the parts of `expected` in order, ignoring the amount of whitespace.
fn output_matches(output: &str, expected: &str) -> bool {
    let normalize = |text: &str| text.split_whitespace().collect::<Vec<_>>().join(" ");
    let output = normalize(output);
    expected
        .split("...")
        .try_fold(output.as_str(), |rest, part| Some(rest.split_once(&normalize(part))?.1))
        .is_some()
}

/// Runs a page after the shell commands in `setup`.
fn run_page(page: &str, setup: &str, directory: &Path) {
    run_page_with(&["--map-root-user"], page, setup, directory);
}

/// Runs the tutorial outside a user namespace, so that `setup` can switch to another user.
pub(super) fn run_tutorial_as_root(setup: &str, directory: &Path) {
    run_page_with(&[], TUTORIAL, setup, directory);
}

fn run_page_with(unshare_options: &[&str], page: &str, setup: &str, directory: &Path) {
    let steps = parse_steps(&documents::read(page));
    assert!(steps.iter().any(|step| !step.expected.is_empty()), "{page} has no output to check");

    let mut script = PRELUDE.to_owned() + setup;
    for Step { command, .. } in &steps {
        // The reader leaves these commands running and continues in a second terminal.
        let is_server = command.contains("tollgate serve") || command.contains("tollgate demo");
        let suffix = if is_server { " >server.log 2>&1 & wait_for_server" } else { "" };
        script += &format!("{command}{suffix}\necho '{SEPARATOR}'\n");
    }

    let mut shell = Command::new("unshare");
    shell.args(unshare_options);
    // The PID namespace stops the server when the script exits.
    shell.args(["--net", "--pid", "--kill-child", "--mount-proc", "bash", "-ec", &script]);
    let python = tools::venv_python(&tools::installed("pyarrow"));
    shell.env("PYTHON", python.get_program()).env("OMP_NUM_THREADS", "1");
    shell.envs(python.get_envs().map(|(name, value)| (name, value.unwrap_or_default())));
    shell.env("PYTHONPATH", concat!(env!("CARGO_MANIFEST_DIR"), "/python"));

    let output = programs::run(shell.env("TOLLGATE", env!("CARGO_BIN_EXE_tollgate")).current_dir(directory));
    for (Step { command, expected }, output) in steps.iter().zip(output.split(SEPARATOR)) {
        assert!(output_matches(output, expected), "$ {command}\nexpected:\n{expected}\nfound:{output}");
    }
}

#[test]
fn wildcards_match_in_order() {
    assert!(output_matches("a  b\nc d", "a b ... d"));
    assert!(!output_matches("a b c d", "d ... a"));
    assert!(!output_matches("a b c d", "a c"));
}

/// Runs a page whose reader works in a clone of the repository.
fn run_page_with_examples(page: &str, setup: &str) {
    let directory = tempfile::tempdir().unwrap();
    let examples = concat!(env!("CARGO_MANIFEST_DIR"), "/examples");
    programs::run(Command::new("cp").args(["-r", examples]).arg(directory.path()));
    run_page(page, setup, directory.path());
}

#[test]
fn readme_commands_print_the_documented_output() {
    // The demo is healthy before it has loaded its cards, so wait until the cloned card is in the stream.
    const SETUP: &str = r#"
cargo() {
    for _ in $(seq 180); do
        test "$2" = stream && ! "$TOLLGATE" "${@:2}" | grep -w CARD_ID=4242 >/dev/null || break
        sleep 1
    done
    test "$1" = tollgate && "$TOLLGATE" "${@:2}"
}
"#;

    run_page_with_examples("README.md", SETUP);
}

#[test]
#[ignore = "learns rules and trains a model"]
fn own_data_guide_prints_the_documented_output() {
    run_page_with_examples("docs/guides/own-data.md", "");
}

#[test]
fn tutorial_commands_print_the_documented_output() {
    run_page(TUTORIAL, "", tempfile::tempdir().unwrap().path());
}

#[test]
fn live_kafka_guide_prints_the_documented_output() {
    // A second server stands in for the reader's cluster. The status is repeated until the lag is zero.
    const SETUP: &str = r#"
cat > broker.toml <<'EOF'
data_dir = "broker"
listen = { volt = "127.0.0.1:11212", http = "127.0.0.1:18080", kafka = "127.0.0.1:19092", postgres = "127.0.0.1:15432" }
kafka.topics = [{ name = "payments" }]
EOF
tollgate serve --config broker.toml >broker.log 2>&1 &
curl --fail --retry 180 --retry-delay 1 --retry-all-errors 127.0.0.1:18080/api/v1/health
for id in 1 2 3 4; do
    echo "{\"id\": \"p$id\", \"card\": {\"token\": \"c7\"}, \"amount\": ${id}500.50, \"created\": $(date +%s)}"
done | kcat -b 127.0.0.1:19092 -t payments -P -k c7
tollgate() {
    for _ in $(seq 180); do
        test "$1" = import && ! "$TOLLGATE" "$@" | grep -q 'running, lag 0 records, 4' || break
        sleep 1
    done
    "$TOLLGATE" "$@"
}
"#;

    run_page("docs/guides/live-kafka.md", SETUP, tempfile::tempdir().unwrap().path());
}

#[test]
#[ignore = "runs a Spark job with Delta Lake"]
fn mining_guide_prints_the_documented_output() {
    // The page has no network, so installed jars take the place of `--packages`.
    let setup = format!(
        r#"spark-submit() {{
            export SPARK_LOCAL_IP=127.0.0.1 SPARK_LOCAL_HOSTNAME=localhost PATH="{}/bin:$PATH"
            test "$1" = --packages && command spark-submit --driver-class-path '{}/*' "${{@:3}}"
        }}
        "#,
        tools::installed("spark").display(),
        tools::installed("spark-jars").display()
    );
    run_page("docs/guides/mining.md", &setup, tempfile::tempdir().unwrap().path());
}

#[test]
fn book_builds_without_warnings() {
    let installed = tools::directory().join("mdbook/environment/bin/mdbook");
    let mut mdbook = Command::new(if installed.exists() { installed } else { "mdbook".into() });
    let directory = tempfile::tempdir().unwrap();
    mdbook.args(["build", env!("CARGO_MANIFEST_DIR"), "--dest-dir"]).arg(directory.path());

    let output = mdbook.output().unwrap();
    let log = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success() && !log.contains("WARN"), "{log}");
}
