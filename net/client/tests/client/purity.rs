//! A check that the client's core stays free of I/O.

use std::path::Path;

const FORBIDDEN: &[&str] =
    &["Instant", "SystemTime", "tokio", "std::net", "std::thread", "rustix", "Mutex", "HashMap"];

fn check(dir: &Path, found: &mut Vec<String>) {
    for entry in std::fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            check(&path, found);
            continue;
        }
        for (number, line) in std::fs::read_to_string(&path).unwrap().lines().enumerate() {
            let code = line.split("//").next().unwrap_or_default();
            for word in FORBIDDEN.iter().filter(|word| code.contains(*word)) {
                found.push(format!("{}:{}: {word}", path.display(), number + 1));
            }
        }
    }
}

#[test]
fn the_core_names_no_clock_socket_thread_or_runtime() {
    let mut found = Vec::new();
    check(&Path::new(env!("CARGO_MANIFEST_DIR")).join("src/core"), &mut found);
    assert!(found.is_empty(), "{found:#?}");
}
