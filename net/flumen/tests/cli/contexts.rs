//! Tests of named contexts. Each has its own home directory.

use crate::common::security::SecuredNode;
use crate::common::{FLUMEN, assert_output, node, output_text};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::{Command, Output};

struct Home(tempfile::TempDir);

impl Home {
    fn new() -> Home {
        Home(tempfile::tempdir().unwrap())
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(FLUMEN);
        command.args(line.split(' ')).env_clear().env("HOME", self.0.path());
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn run_with(&self, variable: &str, value: impl ToString, line: &str) -> Output {
        self.command(line).env(variable, value.to_string()).output().unwrap()
    }

    fn list(&self) -> Value {
        serde_json::from_slice(&self.run("context list --json").stdout).unwrap()
    }

    fn file(&self) -> PathBuf {
        self.0.path().join(".config/flumen/contexts.toml")
    }

    fn write(&self, text: &str) {
        std::fs::create_dir_all(self.file().parent().unwrap()).unwrap();
        std::fs::write(self.file(), text).unwrap();
    }
}

#[test]
fn contexts_are_added_selected_and_deleted() {
    let home = Home::new();
    for (line, code, text) in [
        ("context add a.b", 64, "--server"),
        ("context add a/b --server 1", 64, "letters"),
        ("context add a.b --server 1", 0, "saved"),
        ("context add a.b --server 2", 64, "--replace"),
        ("context add a.b --server 3 --replace", 0, "saved"),
        ("context use other", 64, "does not exist"),
        ("context delete other", 64, "does not exist"),
        ("context use a.b", 0, "a.b"),
        ("context use --none", 0, "no default"),
        ("context list", 0, "a.b   no"),
        ("context use a.b", 0, "a.b"),
    ] {
        assert_output(&home.run(line), code, text);
    }
    let entry = json!({"name": "a.b", "server": "127.0.0.1:3", "credentials": null});
    assert_eq!(home.list(), json!({"file": home.file(), "current": "a.b", "contexts": [entry]}));
    assert_output(&home.run_with("FLUMEN_SERVER", 4, "context list"), 0, "FLUMEN_SERVER is set");
    let elsewhere = home.run_with("XDG_CONFIG_HOME", home.0.path().display(), "context use a.b");
    assert_output(&elsewhere, 64, "does not exist");
    assert_output(&home.run("context delete a.b"), 0, "deleted");
    assert_eq!(home.list(), json!({"file": home.file(), "current": null, "contexts": []}));
}

#[test]
fn concurrent_changes_are_all_kept() {
    let home = &Home::new();
    std::thread::scope(|scope| {
        for number in 0..8 {
            scope.spawn(move || assert_output(&home.run(&format!("context add c{number} -b 1")), 0, ""));
        }
    });
    assert_eq!(home.list()["contexts"].as_array().unwrap().len(), 8);
}

#[test]
fn flags_and_variables_override_a_context_and_never_get_its_credentials() {
    let home = Home::new();
    let secured = SecuredNode::start();
    let (_directory, plain) = node();
    secured.node.ok(&["topic", "create", "on-prod"]);
    plain.ok(&["topic", "create", "on-test"]);
    let mut add = home.command(&format!("context add prod -b {} --credentials admin", secured.node.addr));
    assert_output(&add.current_dir(secured.files.dir()).output().unwrap(), 0, "");
    assert_output(&home.run(&format!("context add test -b {}", plain.addr)), 0, "");
    assert_output(&home.run("context use prod"), 0, "");

    assert_output(&home.run("topic list"), 0, "on-prod");
    assert_output(&home.run("consume on-test --to-end --context test"), 0, "");
    assert_output(&home.run_with("FLUMEN_CONTEXT", "test", "topic list"), 0, "on-test");
    assert_output(&home.run_with("FLUMEN_CONTEXT", "test", "topic list --context prod"), 0, "on-prod");
    assert_output(&home.run("topic list --context typo"), 64, "does not exist");
    assert_output(&home.run("user add app"), 0, "");
    assert!(secured.files.client("app").exists(), "the folder is beside the context's credentials");

    assert_output(&home.run_with("FLUMEN_SERVER", plain.addr, "topic list"), 0, "on-test");
    assert_output(&home.run_with("FLUMEN_SERVER", plain.addr, "topic list --context prod"), 64, "unset");
    let overridden = home.run(&format!("topic list --context prod -b {}", plain.addr));
    assert_output(&overridden, 0, "on-test");
    assert_output(&overridden, 0, "--context prod is not used");
    // This node would accept the context's login.
    let by_flag = home.run(&format!("topic list -b {}", secured.node.addr));
    for output in [by_flag, home.run_with("FLUMEN_SERVER", secured.node.addr, "topic list")] {
        let text = output_text(&output);
        assert!(!output.status.success() && text.contains("pass --credentials"), "{text}");
    }
}

#[test]
fn an_edited_file_works_and_a_broken_one_stops_only_commands_that_need_it() {
    let home = Home::new();
    let (_directory, node) = node();
    home.write(&format!("\u{feff}current = 'a'\r\n\r\n[contexts.a]\r\nserver = '{}'\r\n", node.addr));
    assert_output(&home.run("topic list"), 0, "");
    let broken = "[contexts.a]\npassword = 'hunter2'\n";
    home.write(broken);
    for line in ["topic list --context a", "context add b -b 1"] {
        let output = home.run(line);
        assert_output(&output, 64, "contexts.toml: line 2");
        assert!(!output_text(&output).contains("hunter2"));
    }
    assert_eq!(std::fs::read_to_string(home.file()).unwrap(), broken);
    assert_output(&home.run_with("FLUMEN_SERVER", node.addr, "topic list"), 0, "");
    assert_output(&home.run("completion bash"), 0, "--context");
}

#[test]
fn a_workers_command_stays_in_its_context_and_a_failed_connection_names_the_context() {
    let home = Home::new();
    let (_directory, node) = node();
    node.ok(&["topic", "create", "jobs", "--queue"]);
    let job = home.0.path().join("job");
    std::fs::write(&job, "job\n").unwrap();
    node.ok(&["produce", "jobs", "--file", job.to_str().unwrap()]);
    home.write(&format!(
        "current = 'down'\ncontexts.down.server = '1'\ncontexts.up.server = '{}'",
        node.addr
    ));

    let mut worker = home.command("queue consume jobs --context up --count 1 --exec");
    worker.arg(format!("'{FLUMEN}' topic create from-job || true"));
    assert_output(&worker.output().unwrap(), 0, "created from-job");
    assert_output(&home.run("topic list"), 69, "used the context down");
}

#[test]
fn a_change_reaches_the_target_of_a_linked_file() {
    let home = Home::new();
    let target = home.0.path().join("dotfile");
    home.write("");
    std::fs::rename(home.file(), &target).unwrap();
    std::os::unix::fs::symlink(&target, home.file()).unwrap();
    assert_output(&home.run("context add prod --server 1"), 0, "saved");
    assert!(std::fs::read_to_string(target).unwrap().contains("prod"));
}

#[test]
fn a_workers_server_replaces_only_the_default_context_of_its_commands() {
    let home = Home::new();
    let (_directory, prod) = node();
    prod.ok(&["topic", "create", "on-prod"]);
    assert_output(&home.run(&format!("context add prod --server {}", prod.addr)), 0, "");
    assert_output(&home.run("context use prod"), 0, "");
    let test = SecuredNode::start();
    test.node.ok(&["topic", "create", "on-test", "--queue"]);
    let worker = format!(
        "queue consume on-test --count 1 --server {} --credentials {} --exec",
        test.node.addr,
        test.files.admin().display()
    );
    for (flags, topic) in
        [("", "on-test"), ("--context prod", "on-prod"), (&format!("--server {}", prod.addr), "on-prod")]
    {
        test.node.produce(&["on-test"], "job\n");
        let mut worker = home.command(&worker);
        let output =
            worker.arg(format!("{FLUMEN} topic list {flags}")).env("PATH", "/usr/bin:/bin").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains(topic), "{flags}: {}", output_text(&output));
        assert!(!output_text(&output).contains("its commands inherit"));
    }
    test.node.produce(&["on-test"], "job\n");
    let output = home.command(&worker).arg("true").env("FLUMEN_CONTEXT", "prod").output().unwrap();
    assert_output(&output, 0, "its commands inherit FLUMEN_CONTEXT");
}

#[test]
fn the_list_flags_a_default_that_does_not_exist() {
    let home = Home::new();
    home.write("current = \"prdo\"\n[contexts.prod]\nserver = \"1\"\n");
    assert_output(&home.run("context list"), 0, "the default context \"prdo\" does not exist");
}
