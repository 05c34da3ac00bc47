# shellcheck shell=bash disable=SC2154
# The checks that run cargo.

check_licenses() {
  need cargo-deny "it with: cargo install --locked cargo-deny"
  (cd "$root" && cargo deny --locked check licenses sources bans)
}

# block PAGE N: the page's block of shell commands with this number.
block() {
  awk -v n="$2" '/^```/ { inside = /sh$/ && ++seen == n; next } inside' "$root/$1"
}

check_readme() {
  git clone --quiet "$root" clone
  # The namespace has no network.
  (cd clone && cargo fetch --quiet --locked)
  isolated first_command
}

first_command() {
  SECONDS=0
  cd clone || exit
  env -u CARGO_TARGET_DIR sh -ec "$(block README.md 1)" >../local.log &
  until grep -qs Ctrl-C ../local.log; do
    kill -0 $! || fail "the first command has ended: $(cat ../local.log)"
    sleep 1
  done
  same "the second block" $'OK\nhello\nworld' "$(sh -ec "$(block README.md 2)")"
  ok "three members and quoinctl work after $SECONDS s"
}

check_install() {
  install_by "$(block README.md 4)"
}

check_install_git() {
  install_by "$(block docs/install.md 1)"
}

# install_by COMMANDS
install_by() {
  local install=(env --chdir=clone "CARGO_INSTALL_ROOT=$scratch/installed" sh -ec "$1")
  need ip iproute2
  git clone --quiet "$root" clone
  SECONDS=0
  upgrades installed/bin "${install[@]}"
  is_small_enough installed/bin/quoin

  # cargo takes a git source for unchanged if it has built any commit of it in the same folder.
  echo 'compile_error!("the next commit");' >>clone/wal/src/lib.rs
  git -C clone -c user.name=check -c user.email=check@example.invalid commit --quiet -am broken
  refused "the next commit" "${install[@]}"
  ok "an earlier build does not pass for the next commit"
  rm -rf clone
  isolated three_members installed/bin
}

check_crates() {
  local crate name build=$scratch/build
  need ip iproute2
  unpack
  git clone --quiet "$root" clone
  # cargo caches packaged crates by version and by this path, so each run needs a new path.
  rm -rf "$target/check/crates/package"
  mkdir -p "$target/check/crates"
  ln -s "$target/check/crates" "$build"
  (cd clone && cargo package --locked -p quoin-proto -p quoin-tls -p quoin-client-core \
    -p quoin-client --target-dir "$build")
  ok "cargo package has verified the crates"

  mkdir -p crates user/src
  cat >user/Cargo.toml <<END
[package]
name = "user"
edition = "2024"

[workspace]

[dependencies]
quoin-client = "$(version_of archive/bin)"
tokio = { version = "1", features = ["macros", "rt"] }

[patch.crates-io]
END
  for name in quoin-proto quoin-tls quoin-client{-core,}; do
    crate=("$build/package/$name"-[0-9]*.crate)
    mkdir "crates/$name"
    tar -xmf "${crate[0]}" -C "crates/$name" --strip-components=1
    echo "$name = { path = \"../crates/$name\" }" >>user/Cargo.toml
  done
  rm -rf clone
  cat >user/src/main.rs <<'END'
use quoin_client::{Client, Config};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    let client = Client::new(Config::new(endpoints.clone()))?;
    client.put(("greeting", "hello")).await?;
    for endpoint in endpoints {
        let member = Client::new(Config::new([endpoint]))?;
        assert_eq!(member.get_text("greeting").await?.as_deref(), Some("hello"));
    }
    Ok(())
}
END
  # Without a lock file, like any new crate: the newest versions that the client allows.
  (cd user && cargo build --target-dir "$build")
  isolated three_members archive/bin "$build/debug/user"
  ok "a new crate on the packaged client writes, and reads from each member"
}

check_reproducible() {
  local profile flags=()
  profile=$target/profiles/$(profile_name)
  [ ! -f "$profile" ] || flags=(--profile "$profile")
  unpack
  (
    umask 077
    git clone --quiet "$root" clone
    env -u CARGO_TARGET_DIR TZ=Asia/Tokyo clone/server/packaging/build "${flags[@]}"
  )
  diff "$target/packages/SHA256SUMS" clone/target/packages/SHA256SUMS ||
    fail "the builds differ; was target/packages built from this commit${flags:+ and $profile}?"
  ok "the same SHA-256 from another path, umask and time zone"
}
