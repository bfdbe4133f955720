#!/usr/bin/env bash
# Builds the static command target/image/nodewright and, if a container engine
# answers, the image `nodewright`.
set -euo pipefail
caller=$PWD
cd "$(dirname "${BASH_SOURCE[0]}")"
# shellcheck source=docker/engine.sh
. docker/engine.sh

usage() {
    cat <<'TEXT'
usage: ./Build.sh [--small | --from FILE | -- CARGO_OPTIONS]

Builds target/image/nodewright, and a container image if an engine answers.

  --small   a quicker build for ./Run.sh: without the services, and not optimised
  --from    takes a static command that is built already
  --        passes further options to `cargo build`
TEXT
}

options=(build --bin nodewright --release) profile=release built=
case "${1:-}" in
    "") ;;
    --small)
        use_small
        options=(build --bin nodewright --profile demo --no-default-features --features 'cli,pages') profile=demo
        # The vector code of the curve takes long to compile, and serves only handshakes.
        RUSTFLAGS="${RUSTFLAGS:-} --cfg curve25519_dalek_backend=\"serial\""
        ;;
    --from)
        built=$(cd "$caller" && realpath -qe -- "${2:-}") && [[ "$("$built" --version 2>/dev/null)" == "nodewright "* ]] ||
            die "--from needs the file of a command nodewright that runs here; nothing was built" 2
        ! ldd "$built" 2>/dev/null | grep -q '=>' || die "$built is not static, so no image could run it; nothing was built" 2
        ;;
    --) options+=("${@:2}") ;;
    -h | --help) usage; exit 0 ;;
    *) die "unknown argument '$1' (see ./Build.sh --help)" 2 ;;
esac

if [ -z "$built" ]; then
    need_cargo
    # The consensus engine's build stops at a PROTOC of another version, and has a protoc of its own.
    [[ "$("${PROTOC:-false}" --version 2>/dev/null)" == "libprotoc 3."* ]] || unset PROTOC
    target=$(host)
    # Without symbols: users run this binary, and nobody profiles it.
    RUSTFLAGS="${RUSTFLAGS:-} -C target-feature=+crt-static" \
    CARGO_PROFILE_RELEASE_STRIP=symbols \
        cargo "${options[@]}" --locked --target "$target" --target-dir target/static >&2
    built=target/static/$target/$profile/nodewright
fi
mkdir -p "$(dirname "$BINARY")"
install -m 755 "$built" "$BINARY"
say "built $BINARY ($(du -h "$BINARY" | cut -f1))"

if find_engine; then
    # The image has the command and an empty folder. The secret is mounted when a container starts.
    files=$(mktemp -d)
    trap 'rm -rf "$files"' EXIT
    install -m 755 "$BINARY" "$files/"
    # A new volume takes the mode of its folder, so any user can write to /data.
    mkdir -m 1777 "$files/data"
    # `docker build` would start a container for each line of a Dockerfile, which takes seconds.
    tar --create --file - --directory "$files" --owner 0 --group 0 nodewright data |
        docker import --change 'ENTRYPOINT ["/nodewright"]' --change 'CMD ["--help"]' - "$IMAGE" >/dev/null
    touch "$STAMP"
    say "built the image $IMAGE"
else
    say "no image: $ENGINE_WHY"
fi
