#!/usr/bin/env bash
# conda.sh PROGRAM:PACKAGE=VERSION...: takes programs that Debian lacks from conda-forge. They are
# then in ~/.cache/holdfast/tools. Without micromamba, those on PATH have to do.
set -euo pipefail
tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools programs=() packages=()
for pair in "$@"; do
	[ -x "$tools/${pair%%:*}" ] || programs+=("${pair%%:*}") packages+=("${pair#*:}")
done
[ ${#programs[@]} -gt 0 ] || exit 0
if ! command -v micromamba >/dev/null; then
	for program in "${programs[@]}"; do
		command -v "$program" >/dev/null || { echo "install micromamba, or put these on PATH: ${programs[*]}" >&2; exit 1; }
	done
	exit 0
fi
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
# The programs are written in Go, and need no libraries from the environment.
micromamba create --quiet --yes --no-deps --root-prefix "$work/root" --prefix "$work/env" --override-channels --channel conda-forge "${packages[@]}"
mkdir -p "$tools"
install "${programs[@]/#/$work/env/bin/}" "$tools/"
