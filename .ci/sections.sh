# Sourced by the CI scripts: the environment, and sections that report their duration.
set -euo pipefail
cd "$(dirname "$(readlink -f "${BASH_SOURCE[0]}")")/.."
exec </dev/null

export CARGO_TERM_COLOR="${CARGO_TERM_COLOR:-never}"
# This variable would silently override every crate's own .clippy.toml.
unset CLIPPY_CONF_DIR
export CARGO_TARGET_DIR="${CARGO_TARGET_DIR:-$PWD/target}"
readonly target="$CARGO_TARGET_DIR"
command -v cargo >/dev/null || export PATH="$HOME/.cargo/bin:$PATH"
readonly cache="${XDG_CACHE_HOME:-$HOME/.cache}/flumen"
# Lints, tests and the other checks share one build.
readonly programs="$target/debug"

# The release from which clusters upgrade node by node, and whose programs and APIs must keep working.
NEWEST_RELEASE="$(<bench/newest-release)"
readonly NEWEST_RELEASE

mkdir -p "$target"
skips="$(mktemp "$target/skips-XXXXXX")"
declare -A running=()
trap 'rm -f "$skips"; for pid in "${running[@]}"; do kill -- "-$pid" 2>/dev/null || true; done' EXIT
# Records a check that this machine cannot run.
skip() {
    echo "skipped: $1"
    echo "$1" >>"$skips"
}
# Runs a check that needs the git history.
with_history() {
    "$@" || { [[ $? -eq 75 ]] && skip "$* (the checkout has no history)"; }
}
require_commit() {
    git cat-file -e "$1^{commit}" 2>/dev/null || { echo "this checkout has no commit $1: fetch its history" >&2; exit 75; }
}
# A filter that records what tests and client scenarios report as skipped.
record_skips() {
    local line
    while IFS= read -r line; do
        case "$line" in
        'skipped: '* | 'left out: '*) skip "${line#*: }" ;;
        *) printf '%s\n' "$line" ;;
        esac
    done
}
# Runs Rust tests, and repeats their failures at the end, because a CI service may keep only the end of the log.
run_tests() {
    local code=0
    "$@" | tee "$target/tests.txt" | record_skips || code=$?
    [[ $code -eq 0 ]] || sed -n '/^failures:$/,/^test result: FAILED/p' "$target/tests.txt" | cut -c1-500 | tail -n 150
    return "$code"
}

heading='' started=0 cpu_seconds=0
section() {
    end_section
    heading="$1" started=$SECONDS
    printf '\n=== %s\n' "$heading"
}
end_section() {
    local before=$cpu_seconds
    # The user and system time of the children that have ended, in hundredths of a second.
    cpu_seconds="$(awk '{ print int(($16 + $17) / 100) }' "/proc/$$/stat")"
    [[ -z $heading ]] ||
        printf -- '--- %s: %d s, %d s of CPU time (%d s in total)\n' "$heading" $((SECONDS - started)) $((cpu_seconds - before)) "$SECONDS"
}
passed() {
    end_section
    local skipped
    skipped="$(sort -u "$skips" | paste -sd';' | sed 's/;/; /g')"
    if [[ -z $skipped ]]; then
        printf '\nAll checks passed in %d s.\n' "$SECONDS"
    elif [[ -z ${CI_STRICT:-} ]]; then
        printf '\nThe checks that ran passed in %d s. Skipped: %s\n' "$SECONDS" "$skipped"
    else
        printf '\nFailed, because CI_STRICT is set. Skipped: %s\n' "$skipped"
        exit 1
    fi
}
failed() {
    local code=$?
    printf -- '\n*** failed in: %s\n' "${heading:-start}" >&2
    exit "$code"
}
trap failed ERR

# Runs a function at the lowest priority, in the CPU time that the tests leave while they wait.
start() {
    rm -f "$target/$1.passed"
    set -m
    (
        renice -n 19 "$BASHPID" >/dev/null
        TIMEFORMAT="$1 took %0R s, with %0U s of user and %0S s of system CPU time"
        time "$1"
        touch "$target/$1.passed"
    ) &>"$target/$1.txt" &
    running[$1]=$!
    set +m
}
# Waits for such a function, and prints its output.
finish() {
    # The shell forgets the exit code of a job once a later process has reused its pid.
    wait "${running[$1]}" 2>/dev/null || true
    unset "running[$1]"
    cat "$target/$1.txt"
    [[ -e $target/$1.passed ]]
}

# The binary, the simulator, the fuzzer and the examples.
build_programs() {
    # With the examples, Cargo selects the features that the tests need, so they reuse this build.
    cargo build --locked --workspace --bins --examples
}
# Builds the unoptimized C library, and prints its path.
c_library() {
    cargo test --quiet --locked --workspace --test header --no-run --message-format json-render-diagnostics |
        grep -oE '[^"]*/libflumen_client_c[^"]*\.a' | sort -u
}

as_root() {
    if [[ $EUID -eq 0 ]]; then "$@"; else sudo -n "$@"; fi
}
apt_install() {
    as_root apt-get update -qq
    as_root env DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends "$@"
}
install_prerequisites() {
    { command -v make && command -v cc; } >/dev/null || apt_install make gcc libc6-dev
    command -v cmake >/dev/null || apt_install cmake
    python3 -c 'import ensurepip' 2>/dev/null || apt_install python3-venv
    { command -v kcat && cc -E -include librdkafka/rdkafka.h -; } &>/dev/null || apt_install kcat librdkafka-dev
    command -v cargo >/dev/null || { echo 'cargo is missing: install Rust with rustup' >&2; exit 1; }
    cargo fmt --version &>/dev/null || rustup component add rustfmt
    cargo clippy --version &>/dev/null || rustup component add clippy
    rustc --version
    cargo metadata --locked --format-version 1 >/dev/null
}
# Installs a version of a cargo subcommand into the cache, and puts it on the PATH. If conda-forge lacks it, this
# builds it unoptimized, which is three times as fast.
install_cargo_tool() {
    local prefix="$cache/tools/cargo-$1-$2"
    # Cargo searches its own folder first, unless that is on the PATH.
    PATH="$prefix/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin"
    [[ "$(cargo "$1" --version 2>/dev/null)" != "cargo-$1 $2" ]] || return 0
    rm -rf "$prefix"
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge "cargo-$1==$2" &>/dev/null ||
        CARGO_TARGET_DIR="$target/tools" CARGO_PROFILE_DEV_DEBUG=0 CARGO_PROFILE_DEV_DEBUG_ASSERTIONS=false \
            cargo install --quiet --locked --debug --config 'profile.dev.package."*".opt-level=0' \
                --root "$prefix" --version "$2" "cargo-$1"
    rm -rf "$target/tools"
}
