//! Checks that crates depend only on lower layers.

use cargo_metadata::{DependencyKind, MetadataCommand, Package};
use flumen_workspace_checks::layers::{CRATES, Dependency, Kind, diagram, violations};
use flumen_workspace_checks::tree;

fn packages() -> Vec<Package> {
    let metadata = MetadataCommand::new()
        .manifest_path(tree::root().join("Cargo.toml"))
        .no_deps()
        .other_options(["--offline".to_string()])
        .exec();
    metadata.expect("cargo describes the workspace").packages
}

fn dependencies(package: &Package) -> Vec<Dependency> {
    let kind = |kind| match kind {
        DependencyKind::Development => Kind::Dev,
        DependencyKind::Build => Kind::Build,
        _ => Kind::Normal,
    };
    let edge = |to: &cargo_metadata::Dependency| Dependency {
        from: package.name.to_string(),
        to: to.name.clone(),
        kind: kind(to.kind),
    };
    // A crate depends on itself to enable a feature in its tests.
    let others = package.dependencies.iter().filter(|dependency| dependency.name != package.name.as_str());
    others.map(edge).collect()
}

fn names(packages: &[Package]) -> Vec<String> {
    packages.iter().map(|package| package.name.to_string()).collect()
}

fn dependency(from: &str, to: &str, kind: Kind) -> Dependency {
    Dependency { from: from.into(), to: to.into(), kind }
}

#[test]
fn crates_depend_only_on_lower_layers() {
    let packages = packages();
    let dependencies: Vec<_> = packages.iter().flat_map(dependencies).collect();
    assert!(
        dependencies.contains(&dependency("flumen-engine", "flumen-log", Kind::Normal)),
        "the dependencies were found"
    );
    let violations = violations(&names(&packages), &dependencies);
    assert!(violations.is_empty(), "{}\n{}", violations.join("\n"), diagram());
}

#[test]
fn replication_depends_on_no_workspace_crate_and_no_crate_on_the_binary() {
    let packages = packages();
    let ours = names(&packages);
    for dependency in packages.iter().flat_map(dependencies) {
        assert!(dependency.from != "flumen-replication" || !ours.contains(&dependency.to), "{dependency}");
        assert_ne!(dependency.to, "flumen", "{dependency}");
    }
}

#[test]
fn workspace_crates_come_by_path_and_other_packages_from_the_registry() {
    let packages = packages();
    let ours = names(&packages);
    for package in &packages {
        for dependency in &package.dependencies {
            assert_eq!(
                dependency.path.is_some(),
                ours.contains(&dependency.name),
                "{} takes {} from an unexpected source",
                package.name,
                dependency.name
            );
        }
    }
}

#[test]
fn a_forbidden_dependency_is_reported_by_name() {
    let ours: Vec<_> = CRATES.iter().map(|entry| entry.name.to_string()).collect();
    let bad = [
        dependency("flumen-replication", "flumen-model", Kind::Normal),
        dependency("flumen-model", "flumen-io", Kind::Normal),
        dependency("flumen-log", "flumen-engine", Kind::Build),
        dependency("flumen-engine", "flumen-wire", Kind::Dev),
        dependency("flumen-native-server", "flumen-client", Kind::Normal),
        dependency("flumen-native-server", "flumen-node", Kind::Normal),
        dependency("flumen-sim", "flumen-bench", Kind::Normal),
        dependency("flumen-bench", "flumen", Kind::Dev),
        dependency("flumen-node", "flumen-client", Kind::Normal),
        dependency("flumen-engine", "glommio", Kind::Normal),
        dependency("flumen-native-server", "tokio", Kind::Dev),
    ];
    for dependency in bad {
        let violations = violations(&ours, std::slice::from_ref(&dependency));
        assert_eq!(violations.len(), 1, "{dependency}");
        assert!(violations[0].contains(&dependency.to_string()), "{violations:?} names {dependency}");
    }
}

#[test]
fn downward_dependencies_and_restricted_crates_in_tests_are_allowed() {
    let ours: Vec<_> = CRATES.iter().map(|entry| entry.name.to_string()).collect();
    let good = [
        dependency("flumen", "flumen-bench", Kind::Normal),
        dependency("flumen-log", "flumen-replication", Kind::Normal),
        dependency("flumen-client", "flumen-wire", Kind::Normal),
        dependency("flumen-node", "flumen-client", Kind::Dev),
        dependency("flumen-io", "glommio", Kind::Normal),
        dependency("flumen-engine", "bytes", Kind::Normal),
    ];
    assert_eq!(violations(&ours, &good), [""; 0]);
}

#[test]
fn a_crate_without_a_layer_is_reported() {
    let violations = violations(&["flumen-attic".to_string()], &[]);
    assert!(violations.len() == 1 && violations[0].contains("flumen-attic"), "{violations:?}");
}

#[test]
fn the_diagram_shows_every_crate_once() {
    let diagram = diagram();
    for entry in CRATES {
        assert_eq!(diagram.matches(&format!("{} (", entry.name)).count(), 1, "{}", entry.name);
    }
    assert_eq!(diagram.matches("layer ").count(), 5, "{diagram}");
}
