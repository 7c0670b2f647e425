#!/usr/bin/env bash
# base-image.sh golang|redis: prints a tar archive of this machine's programs that stands in for
# that image where there is no registry. Run it in the repository.
set -euo pipefail
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
chmod 755 "$root"
mkdir -p "$root"/{bin,etc,root}
mkdir -m 1777 "$root/tmp"
printf 'root:x:0:0::/root:/bin/sh\nredis:x:999:999::/data:/bin/sh\n' >"$root/etc/passwd"
printf 'root:x:0:\nredis:x:999:\n' >"$root/etc/group"

# add PROGRAM... copies programs to /bin, and their libraries to where the loader looks for them.
add() {
	local name path
	for name; do
		path=$(type -P "$name")
		cp -L "$path" "$root/bin/$name"
		ldd "$path" | grep -o '/[^ ]*' | xargs cp -L --parents -t "$root"
	done
}

add sh bash cat grep sleep
case $1 in
golang)
	add make find
	cp -L --parents /etc/ssl/certs/ca-certificates.crt "$root"
	mkdir -p "$root/usr/local/go"
	cp -RL "$(go env GOROOT)"/{VERSION,go.env,bin,lib,pkg,src} "$root/usr/local/go"
	# A module cache's download directory is also a module proxy.
	go mod download
	GOPROXY="file://$(go env GOMODCACHE)/cache/download" GOMODCACHE="$root/modules" go mod download -modcacherw
	mv "$root/modules/cache/download" "$root/goproxy"
	rm -r "$root/modules"
	;;
redis)
	add redis-cli
	mkdir -m 777 "$root/data"
	# Redis 8 from fetch.sh, with its own libraries.
	cp -R "${XDG_CACHE_HOME:-$HOME/.cache}/holdfast/servers/lib/redis-8" "$root/redis"
	loader=$(basename "$root"/redis/ld-linux*)
	printf '#!/bin/sh\nexec /redis/%s --library-path /redis /redis/redis-server "$@"\n' "$loader" >"$root/bin/redis-server"
	chmod 755 "$root/bin/redis-server"
	;;
*)
	echo "no stand-in for $1" >&2
	exit 2
	;;
esac
tar -C "$root" --owner=0 --group=0 -c .
