# Sourced by .ci/run: the builds and checks that need only CPU time, and so can run beside the tests.

# The newest version that conda-forge has. A later one would be compiled for minutes on every fresh machine.
readonly DENY_VERSION=0.19.0
readonly SINGLE_NODE_SEEDS=20 CLUSTER_SEEDS=40 COMBINED_SEEDS=30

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

build_tests() {
    "${command[@]}" --no-run --quiet --message-format json-render-diagnostics >"$target/built.json"
}

check_crates() {
    install_cargo_tool deny "$DENY_VERSION"
    cargo deny --log-level error check --hide-inclusion-graph bans licenses sources
    if compgen -G "${CARGO_HOME:-$HOME/.cargo}/advisory-dbs/*" >/dev/null; then
        cargo deny --offline --log-level error check --hide-inclusion-graph advisories
    else
        skip 'advisories (`cargo deny fetch` downloads their database)'
    fi
}

check_simulator() {
    simulate "$SINGLE_NODE_SEEDS"
    simulate "$CLUSTER_SEEDS" --cluster
    simulate "$COMBINED_SEEDS" --cluster --scenario combined
}
