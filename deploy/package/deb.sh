#!/usr/bin/env bash
# deb.sh PROGRAM ARCH FOLDER: writes the Debian package of PROGRAM into FOLDER.
# It needs DEB_VERSION, MAINTAINER and SOURCE_DATE_EPOCH. NFPM is the command that runs nfpm.
set -euo pipefail
program=$1 out=$3
umask 022
ARCH=$2 ROOT=$(mktemp -d)
export ARCH ROOT
trap 'rm -rf "$ROOT"' EXIT
share=$ROOT/usr/share doc=$ROOT/usr/share/doc/holdfast
deploy/package/install.sh "$program" /usr "$ROOT/usr"
gzip -9n "$share/man/man1/holdfast.1"
mv "$share/zsh/site-functions" "$share/zsh/vendor-completions"
install -D -m 0644 deploy/package/lintian-overrides "$share/lintian/overrides/holdfast"
printf 'Copyright 2026 the authors of holdfast\nLicense: Apache-2.0\n On Debian systems its text is in /usr/share/common-licenses/Apache-2.0\n' >"$doc/copyright"
printf 'holdfast (%s) unstable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' "$DEB_VERSION" "$MAINTAINER" "$(date -Rud "@$SOURCE_DATE_EPOCH")" |
	gzip -9n >"$doc/changelog.gz"
# Earlier packages had these paths, and a Prometheus or a unit may refer to them.
mkdir "$doc/examples"
cp "$doc"/deploy/{*.yaml,*.json,*.conf,holdfast.service.d/vip.conf} "$doc/examples/"
find "$ROOT" -exec touch -d "@$SOURCE_DATE_EPOCH" {} +
${NFPM:-nfpm} package --config deploy/package/nfpm.yaml --packager deb --target "$out/"
