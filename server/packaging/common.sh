# shellcheck shell=bash disable=SC2034
# Paths and helpers that the scripts of this folder share.

root=$(cd -P "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
cargo_home=$(realpath -ms "${CARGO_HOME:-$HOME/.cargo}")
triple=$(uname -m)-unknown-linux-musl
musl_notice=/usr/share/doc/musl/copyright

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# need PROGRAM PACKAGE
need() {
  command -v "$1" >/dev/null || fail "$1 is not in PATH; install $2"
}

need_notices() {
  need cargo rustup
  [ -f "$musl_notice" ] || fail "musl's licence is not at $musl_notice; install musl-tools"
}

need_packing_tools() {
  need dpkg-deb dpkg
  need help2man help2man
  need_notices
  [ -n "${SOURCE_DATE_EPOCH:-}" ] || git -C "$root" rev-parse --verify --quiet HEAD >/dev/null ||
    fail "packages are dated by the last commit; use a git clone or set SOURCE_DATE_EPOCH"
}

# workspace_value KEY: a string of [workspace.package] in Cargo.toml. It needs no Rust.
workspace_value() {
  sed -n '/^\[workspace\.package\]/,/^\[/s/^'"$1"' *= *"\([^"]*\)".*/\1/p' "$root/Cargo.toml" |
    grep . || fail "Cargo.toml has no $1 in [workspace.package]"
}

# version_of BINARIES: the workspace's version, which both programs must report.
version_of() {
  local program version
  [[ -x $1/quoin && -x $1/quoinctl ]] || fail "$1 must have quoin and quoinctl"
  version=$(workspace_value version) || exit
  for program in "$1"/{quoin,quoinctl}; do
    grep -qwF -- "$version" <<<"$("$program" --version)" ||
      fail "$program does not report version $version of Cargo.toml; build it again"
  done
  echo "$version"
}

# Makes the folder $scratch, which is removed at the end of the script.
make_scratch() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
}
