//! The order of the rotations' steps. The client suite runs them on a cluster, with Java clients.

use super::admin::{run_as, words};
use crate::common::security::{SecuredNode, SecurityFiles};
use crate::common::{assert_output, flumen, until};
use std::fs;
use std::process::Output;

fn run(files: &SecurityFiles, command: &str, rest: &str) -> Output {
    flumen(&words(&format!("security {command} {} {rest}", files.dir().display())))
}

#[test]
fn steps_can_be_repeated_but_not_skipped_and_cover_a_node_that_is_added_between_them() {
    for (command, file) in [("rotate-ca", "ca.pem"), ("rotate-secret", "peer-secret")] {
        let files = SecurityFiles::init();
        let read = |folder| fs::read_to_string(files.client(folder).join(file)).unwrap();
        let old = read("127.0.0.1");
        for (step, code, text) in [
            ("switch", 64, "`begin` first"),
            ("begin", 0, ""),
            ("begin", 0, ""),
            ("finish", 64, "`switch` first"),
        ] {
            assert_output(&run(&files, command, step), code, text);
        }
        files.run("cert", &["--host", "added.example"]);
        ["switch", "switch", "finish"].into_iter().for_each(|step| files.run(command, &[step]));
        assert!(read("added.example") == read("127.0.0.1") && !read("127.0.0.1").contains(&old));
        files.run("cert", &["--client", "late"]);
        assert_output(
            &flumen(&["security", command, files.node().to_str().unwrap(), "begin"]),
            64,
            "security init",
        );
    }
}

#[test]
fn a_rotation_to_a_company_ca_waits_for_its_certificates_and_keeps_other_cas_and_settings() {
    let SecuredNode { node, files } = &SecuredNode::start();
    let company = SecurityFiles::init();
    let partner = SecurityFiles::init();
    let read = |path| fs::read_to_string(path).unwrap();
    let java = files.admin().join("java.properties");
    fs::write(&java, read(java.clone()) + "linger.ms=7").unwrap();
    fs::write(files.node().join("ca.pem"), read(files.ca()) + &read(partner.ca())).unwrap();
    files.run("rotate-ca", &["begin", "--ca", company.ca().to_str().unwrap()]);
    files.run("rotate-ca", &["switch"]);
    assert_output(&run(files, "rotate-ca", "finish"), 64, "still from the old CA");
    for name in ["cert.pem", "key.pem"] {
        fs::copy(company.node().join(name), files.node().join(name)).unwrap();
    }
    files.run("rotate-ca", &["finish"]);
    until("the node has the company's certificate", || {
        run_as(node, &files.admin(), "status").status.success()
    });
    assert_eq!(read(files.node().join("ca.pem")), read(partner.ca()) + &read(company.ca()));
    assert!(read(java).ends_with(&format!("={}\nlinger.ms=7", read(company.ca()).replace('\n', "\\n"))));
}
