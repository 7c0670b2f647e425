#!/usr/bin/env bash
# archive.sh PROGRAM ARCH FOLDER: writes the archive of PROGRAM into FOLDER. It needs SOURCE_DATE_EPOCH.
# The archive has bin, lib and share for /usr/local, and the documents again at its top.
set -euo pipefail
program=$1 name=holdfast_linux_$2 out=$3
umask 022
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
deploy/package/install.sh "$program" /usr/local "$work/$name"
cp -R "$work/$name"/share/doc/holdfast/* "$work/$name/"
tar --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -C "$work" -cf - "$name" | gzip -n >"$out/$name.tar.gz"
