# The deb and rpm packages of what `./run release` has put into TREE.
name: lampause
arch: amd64
version: ${VERSION}
section: science
maintainer: The lampause authors
homepage: https://github.com/lampause/lampause
license: Apache-2.0
description: |
  keeps MPI jobs alive when nodes die
  Ranks on live nodes go back to the last checkpoint in place, only the lost
  ranks restart on spare nodes. Programs and MPI libraries stay as they are.

  /usr/bin/mpirun stays that of your MPI. To have the mpirun of lampause, put
  /usr/lib/lampause/bin first into PATH, or say
  "module use /usr/lib/lampause/share/modulefiles; module load lampause".

  No service is started: "lam boot" starts a cluster, "lam halt" ends it.
rpm:
  buildhost: localhost
overrides:
  deb:
    recommends: [openssh-client]
    suggests: [libibverbs1, ibverbs-providers]
    conflicts: [lam-runtime] # has a /usr/bin/lamd of its own
    scripts: {postinstall: packaging/apparmor/postinst, preremove: packaging/apparmor/prerm}
  rpm:
    recommends: [openssh-clients]
    suggests: [libibverbs]

contents:
  - {src: "${TREE}/bin", dst: /usr/lib/lampause/bin, type: tree, expand: true}
  - {src: "${TREE}/include", dst: /usr/lib/lampause/include, type: tree, expand: true}
  - {src: "${TREE}/lib", dst: /usr/lib/lampause/lib, type: tree, expand: true}
  - {src: "${TREE}/share/modulefiles", dst: /usr/lib/lampause/share/modulefiles, type: tree, expand: true}
  - {src: "${TREE}/share/man", dst: /usr/lib/lampause/share/man, type: tree, expand: true}
  - {src: "${TREE}/share/apparmor", dst: /usr/lib/lampause/share/apparmor, type: tree, expand: true}
  - {src: "${TREE}/share/doc/lampause", dst: /usr/share/doc/lampause, type: tree, expand: true}
  - {src: "${TREE}/share/bash-completion/completions/lam", dst: /usr/share/bash-completion/completions/lam, expand: true}
  - {src: "${TREE}/share/fish/vendor_completions.d/lam.fish", dst: /usr/share/fish/vendor_completions.d/lam.fish, expand: true}
  - {src: "${TREE}/share/zsh/site-functions/_lam", dst: /usr/share/zsh/vendor-completions/_lam, expand: true, packager: deb}
  - {src: "${TREE}/share/zsh/site-functions/_lam", dst: /usr/share/zsh/site-functions/_lam, expand: true, packager: rpm}
  # Never mpirun: it belongs to MPICH and Open MPI, or to Debian's alternatives.
  - {src: "${TREE}/share/man/man1/lam*", dst: /usr/share/man/man1/, expand: true}
  - {src: ../lib/lampause/bin/lam, dst: /usr/bin/lam, type: symlink}
  - {src: ../lib/lampause/bin/lamd, dst: /usr/bin/lamd, type: symlink}
  - {src: ../lib/lampause/include/lampause.h, dst: /usr/include/lampause.h, type: symlink}
  - {src: ../../lampause/include/lampause.py, dst: /usr/lib/python3/dist-packages/lampause.py, type: symlink, packager: deb}
