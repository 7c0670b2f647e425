# The Debian package. deb.sh stages its files in ${ROOT} and builds it.
name: holdfast
arch: ${ARCH}
platform: linux
version: ${DEB_VERSION}
version_schema: none
section: database
priority: optional
maintainer: ${MAINTAINER}
description: |-
  one Redis address in front of a Sentinel cluster
  Applications connect to holdfast as to a single Redis. It follows the
  Sentinels and verifies the master's role. During a failover, clients stay
  connected and their commands wait for the new master.
license: Apache-2.0
depends: [passwd]
recommends: [redis-tools]
contents:
  - {src: "${ROOT}/usr", dst: /usr, type: tree, expand: true}
  # Any change to this file makes dpkg ask every operator who has edited it.
  - src: ${ROOT}/usr/share/doc/holdfast/deploy/holdfast.yaml
    expand: true
    dst: /etc/holdfast/holdfast.yaml
    type: config|noreplace
    file_info: {mode: 0640}
scripts:
  postinstall: deploy/package/postinst
  preremove: deploy/package/prerm
  postremove: deploy/package/postrm
