#!/usr/bin/env bash
# install.sh PROGRAM:PACKAGE...: installs the Debian packages of programs, or files, that are
# missing. Who has all needs neither root nor Debian.
set -euo pipefail
missing=()
for need; do
	command -v "${need%:*}" >/dev/null || compgen -G "${need%:*}" >/dev/null || missing+=("${need#*:}")
done
[ ${#missing[@]} -gt 0 ] || exit 0
if ! command -v apt-get >/dev/null; then
	echo "missing here; install what Debian calls: ${missing[*]}" >&2
	exit 1
fi
root=; [ "$(id -u)" = 0 ] || root=sudo
# sudo may ask for a password only where somebody can type it.
if [ -n "$root" ] && ! { sudo -n true || { [ -t 0 ] && sudo -v; }; } 2>/dev/null; then
	echo "missing here, and this user may not install it. As root, run: apt-get install ${missing[*]}" >&2
	exit 1
fi
echo "installing ${missing[*]}"
# Debian starts a service when it installs one, and its Redis would take port 6379. While a
# policy-rc.d says no, nothing is started.
policy=/usr/sbin/policy-rc.d
if [ ! -e $policy ]; then
	trap '$root rm -f $policy' EXIT
	printf '#!/bin/sh\nexit 101\n' | $root tee $policy >/dev/null
	$root chmod 755 $policy
fi
$root apt-get update -q
$root env DEBIAN_FRONTEND=noninteractive apt-get install -qy --no-install-recommends "${missing[@]}"
