#!/usr/bin/env bash
# conda.sh PROGRAM:PACKAGE=VERSION...: takes missing programs from conda-forge, for those that
# Debian does not have. They are then in ~/.cache/holdfast/tools. Needs micromamba.
set -euo pipefail
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools programs=() packages=()
for pair in "$@"; do
	program=${pair%%:*}
	command -v "$program" >/dev/null || [ -x "$tools/$program" ] || programs+=("$program") packages+=("${pair#*:}")
done
[ ${#programs[@]} -gt 0 ] || exit 0
if ! command -v micromamba >/dev/null; then
	echo "install micromamba, or put these on PATH: ${programs[*]}" >&2
	exit 1
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The programs are written in Go and need no libraries from the environment.
micromamba create --quiet --yes --no-deps --root-prefix "$work/root" --prefix "$work/env" --override-channels --channel conda-forge "${packages[@]}"
mkdir -p "$tools"
install "${programs[@]/#/$work/env/bin/}" "$tools/"
