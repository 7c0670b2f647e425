#!/usr/bin/env bash
# Fetches Redis and Valkey servers for the tests: from other suites of Debian
# than this machine's, so each has the libraries that it needs beside it. Nothing is
# installed, and no root is needed. ~/.cache/holdfast/servers/bin/valkey-9 is then a
# program like any redis-server. Versions that Debian lacks come from conda-forge.
#
# The mirror is the one that this machine's apt uses; where that is not Debian's,
# DEBIAN_MIRROR names one (and Debian's keys are in the package debian-archive-keyring).
set -euo pipefail

servers=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/servers

# debian SUITE NAME... fetches redis-8 as the package redis-server, which has to be of version 8.
debian() {
	local suite=$1 name package from missing=()
	shift
	for name; do
		[ -x "$bin/$name" ] || missing+=("$name")
	done
	[ ${#missing[@]} != 0 ] || return 0
	echo "fetching ${missing[*]} from Debian $suite"

	from=$(mirror)
	mkdir "$work/$suite"
	touch "$work/$suite/status" # of an empty machine: every library is missing
	echo "deb [target=Packages signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $from $suite main" >"$work/$suite/sources"
	local apt=(apt-get -qq -o Dir::State="$work/$suite" -o Dir::State::status="$work/$suite/status" -o Dir::Cache="$work/$suite"
		-o Dir::Etc::sourcelist="$work/$suite/sources" -o Dir::Etc::sourceparts=- -o APT::Architectures="$(dpkg --print-architecture)")
	"${apt[@]}" update
	"${apt[@]}" install --download-only --no-install-recommends "${missing[@]/%-*/-server}" >/dev/null
	for package in "$work/$suite"/archives/*.deb; do
		dpkg -x "$package" "$work/$suite/root"
	done
	for name in "${missing[@]}"; do
		keep "$name" "$work/$suite/root"
	done
}

# mirror is where this machine's apt has Debian from. Without apt's lists, which images
# like to leave out, apt does not know whose mirror is whose.
mirror() {
	local ask=(indextargets --format '$(REPO_URI)' 'Created-By: Packages' 'Origin: Debian' 'Label: Debian') found=${DEBIAN_MIRROR:-}
	[ -n "$found" ] || found=$(apt-get "${ask[@]}")
	if [ -z "$found" ]; then
		mkdir -p "$work/own"
		apt-get -qq -o Dir::State="$work/own" update
		found=$(apt-get -o Dir::State="$work/own" "${ask[@]}")
	fi
	[ -n "$found" ] || { echo "this machine's apt has no Debian mirror; DEBIAN_MIRROR can name one" >&2; return 1; }
	echo "${found%%$'\n'*}"
}

# keep NAME ROOT puts a server where it stays, with its loader and the libraries that
# the loader finds for it. The program in bin comes last: what it needs is there.
keep() {
	local program=${1%-*}-server lib="$servers/lib/$1" libc loader argv0=
	libc=$(dirname "$(find "$2" -name libc.so.6)")
	loader=$(find "$libc" -name 'ld-linux*.so.*' | head -n 1)
	if grep -qF -- --argv0 "$loader"; then argv0="--argv0 $program"; fi # since glibc 2.33
	rm -rf "$lib"
	mkdir -p "$lib" "$bin"
	"$loader" --library-path "$libc:$2/usr/lib/${libc##*/}" --list "$2/usr/bin/$program" | awk '$2 == "=>" { print $3 }' | xargs cp -Lt "$lib"
	cp -L "$loader" "$2/usr/bin/$program" "$lib"
	printf '#!/bin/sh\nexec "%s" --library-path "%s" %s "%s" "$@"\n' \
		"$lib/${loader##*/}" "$lib" "$argv0" "$lib/$program" >"$lib/start"
	chmod 755 "$lib/start"
	"$lib/start" --version | grep -F " v=${1##*-}." || { echo "that is no $1" >&2; return 1; }
	mv "$lib/start" "$bin/$1"
}

# conda VERSION fetches Redis 6.2.6 as redis-6.2.
conda() {
	local name=redis-${1%.*}
	[ ! -x "$bin/$name" ] || return 0
	command -v micromamba >/dev/null || { echo "install micromamba to fetch $name" >&2; return 1; }
	echo "fetching $name from conda-forge"
	rm -rf "${servers:?}/lib/$name"
	micromamba create --quiet --yes --always-copy --root-prefix "$work/conda" --prefix "$servers/lib/$name" \
		--override-channels --channel conda-forge "redis-server=$1"
	"$servers/lib/$name/bin/redis-server" --version
	mkdir -p "$bin"
	ln -sf "$servers/lib/$name/bin/redis-server" "$bin/$name"
}

mkdir -p "$servers"
exec 9>"$servers/lock" # whoever comes second waits, and finds them there
flock 9
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work" # apt downloads as a user of its own

bin=$servers/bin
debian forky redis-8 valkey-9
debian trixie valkey-8

# Only the tests that name these servers use them.
bin=$servers/extra
debian bullseye redis-6.0
conda 6.2.6
conda 8.8.0
