# Contents of the .deb and .rpm. scripts/package.sh installs the files below $STAGE first.
name: chronik
arch: ${ARCH}
version: ${VERSION}
section: database
maintainer: The chronik authors <chronik@localhost>
description: Kafka-compatible, replicated, durable event log
license: Apache-2.0
contents:
  - src: ${STAGE}/usr/
    dst: /usr
    expand: true
  - src: ${STAGE}/etc/chronik/chronik.toml
    dst: /etc/chronik/chronik.toml
    type: config|noreplace
    expand: true
  - src: ${STAGE}/etc/chronik/secrets.env
    dst: /etc/chronik/secrets.env
    type: config|noreplace
    expand: true
    file_info: {mode: 0600}
scripts:
  postinstall: deploy/package/postinstall.sh
  preremove: deploy/package/preremove.sh
# The default level, 9, takes several times as long.
deb:
  compression: gzip:6
rpm:
  compression: gzip:6
  buildhost: localhost
