# shellcheck shell=bash disable=SC2034
# Paths and helpers that the scripts of this folder share.

root=$(cd -P "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
target=$(realpath -m "${CARGO_TARGET_DIR:-$root/target}")
cargo_home=$(realpath -ms "${CARGO_HOME:-$HOME/.cargo}")
triple=$(uname -m)-unknown-linux-musl
musl_notice=/usr/share/doc/musl/copyright
# On x86-64, musl's memcpy starts slowly and its memcmp takes a byte at a time, which costs a server
# a tenth of its CPU. So those and their relatives come from this package, LLVM's C library.
llvm_libc=
[ "$(uname -m)" != x86_64 ] || llvm_libc=libllvmlibc-19-dev
llvm_libc_archive=/usr/lib/llvm-19/lib/libllvmlibc.a
llvm_libc_notice=/usr/share/doc/$llvm_libc/copyright
# A server that `train` kills has written its counters, but not the targets of its indirect calls.
no_value_profiles=-Cllvm-args=-disable-vp

fail() {
  echo "${0##*/}: $*" >&2
  exit 1
}

# need PROGRAM PACKAGE
need() {
  command -v "$1" >/dev/null || fail "$1 is not in PATH; install $2"
}

need_compilers() {
  need cargo rustup
  need musl-gcc musl-tools
  [[ -z $llvm_libc || -f $llvm_libc_archive ]] ||
    fail "$llvm_libc_archive is missing; install $llvm_libc"
  [ -d "$(rustc --print target-libdir --target "$triple")" ] ||
    fail "Rust's library for $triple is missing; run: rustup target add $triple"
}

need_notices() {
  need cargo rustup
  [ -f "$musl_notice" ] || fail "musl's licence is not at $musl_notice; install musl-tools"
  [[ -z $llvm_libc || -f $llvm_libc_notice ]] ||
    fail "LLVM's licence is not at $llvm_libc_notice; install $llvm_libc"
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

# The name of a profile has what the names of its symbols depend on.
profile_name() {
  local rust
  rust=$(rustc --version --verbose | sed -n 's/^release: //p')
  echo "quoin-$(workspace_value version)-$(uname -m)-rust-$rust.profdata"
}

# compile TARGET --bins|--bin=NAME [RUSTC_FLAG...]: builds static programs in TARGET/$triple/dist.
compile() (
  folder=$1 programs=$2
  shift 2
  # Panic messages and assertions hold source paths. In both compilers the last match wins.
  rust_commit=$(rustc --version --verbose | sed -n 's/^commit-hash: //p')
  maps=(
    "$root/=/quoin/"
    "$(rustc --print sysroot)/lib/rustlib/src/rust/=/rustc/$rust_commit/"
    "$cargo_home/=/cargo/"
    "$folder/=/target/"
  )
  set -- "${maps[@]/#/--remap-path-prefix=}" "$@"
  if [ -n "$llvm_libc" ]; then
    # The linker searches this archive before musl. It has nothing else, so the rest stays musl's.
    mkdir -p "$folder/memory"
    cd "$folder/memory" || exit
    objects=({memcpy,memmove,memset,memcmp,bcmp}.cpp.o)
    ar x "$llvm_libc_archive" "${objects[@]}"
    ar rcsD libllvm_memory.a "${objects[@]}"
    set -- "$@" "-Lnative=$folder/memory" -lstatic:-bundle=llvm_memory
  fi
  rust_flags=$(IFS=$'\x1f' && echo "$*")
  c_flags=$(printf -- '-ffile-prefix-map=%q ' "${maps[@]}")

  # mimalloc embeds __DATE__ and __TIME__. The date is a constant here, since that of the commit
  # would make cargo compile all C code and link again after every commit.
  cd "$root" || exit
  SOURCE_DATE_EPOCH=0 CARGO_ENCODED_RUSTFLAGS=$rust_flags CFLAGS=$c_flags CC_SHELL_ESCAPED_FLAGS=1 \
    CARGO_TARGET_DIR=$folder CARGO_INCREMENTAL=0 \
    cargo build --locked --profile dist --target "$triple" -p quoin-server -p quoinctl "$programs"
)

# lay_out_image BINARIES FOLDER: the files of the container image, without the licences.
lay_out_image() {
  install -D -t "$2/usr/local/bin" "$1/quoin" "$1/quoinctl"
  # The names in kubeadm's manifest, and in scripts that were written for etcd's image.
  ln -s quoin "$2/usr/local/bin/etcd"
  ln -s quoinctl "$2/usr/local/bin/etcdctl"
  ln -s quoinctl "$2/usr/local/bin/etcdutl"
  # Trusted when no CA file is given.
  install -D -m644 -t "$2/etc/ssl/certs" /etc/ssl/certs/ca-certificates.crt
  # `quoinctl recover` works on copies in /tmp. Any user can run a member in the working directory.
  install -d -m1777 "$2/tmp" "$2/var/lib/quoin"
}

# Makes the folder $scratch, which is removed at the end of the script.
make_scratch() {
  scratch=$(mktemp -d)
  trap 'rm -rf "$scratch"' EXIT
}
