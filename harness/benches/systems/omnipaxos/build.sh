#!/bin/bash
# Builds ./kv from a copy of omnipaxos 0.2.4, which cargo downloads and mutate.py edits.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
build=$(mktemp -d)
trap 'rm -rf "$build"' EXIT
cd "$build"
cp "$here/main.rs" .
cat >Cargo.toml <<'END'
package = { name = "kv", edition = "2021" }
bin = [{ name = "kv", path = "main.rs" }]
workspace = { exclude = ["lib"] }
profile.release = { opt-level = 1, overflow-checks = true }
[dependencies]
omnipaxos = { version = "=0.2.4", default-features = false, features = ["serde"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"
END
cargo vendor --quiet --respect-source-config >/dev/null
mv vendor/omnipaxos lib
sed -i 's/version = "=0.2.4"/path = "lib"/' Cargo.toml
python3 "$here/mutate.py" .
cargo build --quiet --release --target-dir target
install target/release/kv "$here/kv"
