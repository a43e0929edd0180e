#cloud-config
# User data for every host of a new cluster: see docs/operating/install-cluster.md.
# Replace the packages' URLs and checksums, the domain, and the hosts' private addresses. The first address bootstraps.
package_update: true
packages:
  - curl
write_files:
  - path: /var/tmp/install-flynn
    content: |
      set -eu
      export DEBIAN_FRONTEND=noninteractive
      cd /var/tmp
      curl --fail --location --retry 5 --output flynn.deb https://example.com/flynn_VERSION_amd64.deb
      curl --fail --location --retry 5 --output flynn-build.deb https://example.com/flynn-build_VERSION_amd64.deb
      printf '%s\n' 'SHA256  flynn.deb' 'SHA256  flynn-build.deb' | sha256sum --check
      apt-get install --yes --no-remove -o DPkg::Lock::Timeout=600 ./flynn.deb ./flynn-build.deb
      rm flynn.deb flynn-build.deb
      # --brief keeps the cluster key out of this output, which goes to the provider's console log.
      flynn-host install --yes --brief --no-client --domain example.com --peer-ips 10.0.0.11,10.0.0.12,10.0.0.13 --timeout 1800
runcmd:
  # `flynn install` waits for this lock.
  - [flock, --close, /run/flynn-install.lock, sh, /var/tmp/install-flynn]
