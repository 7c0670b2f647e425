#!/usr/bin/env bash
# unpack.sh PACKAGE PROGRAM...: takes programs out of a Debian package that is not to be
# installed, because it brings a service along. They are then in ~/.cache/holdfast/tools.
set -euo pipefail
package=$1 tools=${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/tools missing=()
for program in "${@:2}"; do
	command -v "$program" >/dev/null || [ -x "$tools/$program" ] || missing+=("$program")
done
[ ${#missing[@]} -gt 0 ] || exit 0
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
apt-get download -q "$package" 2>/dev/null >/dev/null || {
	root=; [ "$(id -u)" = 0 ] || root=sudo
	$root apt-get update -q >/dev/null
	apt-get download -q "$package" >/dev/null 2>&1
}
dpkg -x ./*.deb root
mkdir -p "$tools"
install "${missing[@]/#/root/usr/bin/}" "$tools/"
