# Sourced by .ci/run: the builds and checks that need only CPU time, and so can run beside the tests.

readonly DENY_VERSION=0.19.0
# .ci/long also runs the programs of the first release.
readonly RECENT_RELEASES=("${RELEASES[@]:1}")
readonly SINGLE_NODE_SEEDS=20 CLUSTER_SEEDS=40 COMBINED_SEEDS=30

# AddressSanitizer checks that a buffer stays alive until the kernel completes the operation on it.
host="$(rustc -vV | sed -n 's/^host: //p')"
sanitized() {
    # RUSTC_BOOTSTRAP rebuilds the procedural macros, which would invalidate the tests' build in a shared target directory.
    RUSTC_BOOTSTRAP=1 RUSTFLAGS=-Zsanitizer=address CARGO_PROFILE_DEBUGGING_DEBUG=0 cargo test --quiet --locked --profile debugging \
        --target-dir "$target/sanitized" --target "$host" -p flumen-io --lib -p flumen-io-contract --test contract "$@"
}

# Every change of the code gets new seeds, and a second run of the same code repeats them.
seed="$(find bench engine net replication -name target -prune -o -name '*.rs' -print0 | LC_ALL=C sort -z | xargs -0 cat | cksum)"
seed=$((${seed%% *} * 1000))
# simulate COUNT [ARGUMENTS...]
simulate() {
    local arguments=(--seeds "$seed..$((seed + $1 - 1))" "${@:2}")
    seed=$((seed + $1))
    echo "flumen-sim ${arguments[*]}"
    "$programs/flumen-sim" "${arguments[@]}" >"$target/simulated.txt" || { cat "$target/simulated.txt"; return 1; }
    grep -E '^[0-9]+ seeds' "$target/simulated.txt"
}

build_releases() {
    for release in "${RECENT_RELEASES[@]}"; do bench/upgrade --build-only "$release" || [[ $? -eq 75 ]]; done
}

build_tests() {
    "${command[@]}" --no-run --quiet --message-format json-render-diagnostics >"$target/built.json"
}

build_sanitized() {
    sanitized --no-run
}

check_crates() {
    install_cargo_tool deny "$DENY_VERSION"
    cargo deny --log-level error check --hide-inclusion-graph bans licenses sources
    if compgen -G "${CARGO_HOME:-$HOME/.cargo}/advisory-dbs/*" >/dev/null; then
        cargo deny --offline --log-level error check --hide-inclusion-graph advisories
    else
        skip 'advisories (`cargo deny fetch` downloads their database)'
    fi
    with_history .ci/api
    .ci/distribution quick
}

check_simulator() {
    simulate "$SINGLE_NODE_SEEDS"
    simulate "$CLUSTER_SEEDS" --cluster
    simulate "$COMBINED_SEEDS" --cluster --scenario combined
}

# These reuse the dependencies in the build of the tests.
check_injected_bugs_and_documentation() {
    "$programs/flumen-injected-bugs" --check
    RUSTDOCFLAGS='-D warnings' cargo doc --workspace --no-deps --document-private-items --quiet
}
