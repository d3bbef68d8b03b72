# The .deb and the .rpm. deploy/build-release runs nfpm in a folder with the content of the archive.
name: ottla
version: ${VERSION}
arch: ${ARCHITECTURE}
section: net
maintainer: The Ottla authors
license: Apache-2.0
description: Event streaming that speaks the Kafka protocol
umask: 0o022
contents:
  - { src: ottla, dst: /usr/bin/ottla }
  - { src: ottla.service, dst: /usr/lib/systemd/system/ottla.service }
  - { dst: /etc/ottla, type: dir, file_info: { mode: 0o755 } }
  - { src: server.properties, dst: /etc/ottla/server.properties, type: config|noreplace, file_info: { mode: 0o640 } }
  - { src: ottla.1.gz, dst: /usr/share/man/man1/ottla.1.gz }
  - { src: completions/ottla.bash, dst: /usr/share/bash-completion/completions/ottla }
  - { src: completions/ottla.fish, dst: /usr/share/fish/vendor_completions.d/ottla.fish }
  - { src: completions/ottla.zsh, dst: /usr/share/zsh/vendor-completions/_ottla, packager: deb }
  - { src: completions/ottla.zsh, dst: /usr/share/zsh/site-functions/_ottla, packager: rpm }
  - { src: LICENSE, dst: /usr/share/doc/ottla/copyright, packager: deb }
  - { src: LICENSE, dst: /usr/share/licenses/ottla/LICENSE, packager: rpm }
  - { src: NOTICES, dst: /usr/share/doc/ottla/NOTICES, packager: deb }
  - { src: NOTICES, dst: /usr/share/licenses/ottla/NOTICES, packager: rpm }
scripts:
  postinstall: ../package/after-install
  preremove: ../package/before-remove
overrides:
  deb:
    depends: [passwd]
  rpm:
    depends: [/usr/sbin/useradd]
