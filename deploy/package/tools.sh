# Shared by the scripts that build and test a release; sourced, not run.
tools=${OTTLA_TESTS_CACHE:-$HOME/.cache/ottla-tests}/release
host=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
declare -A processors=([amd64]=x86_64 [arm64]=aarch64)

architecture_of() { LC_ALL=C readelf --file-header "$1" | sed -n 's/.*Machine:.*X86-64/amd64/p; s/.*Machine:.*AArch64/arm64/p'; }
is_static() { [[ $(LC_ALL=C readelf --program-headers "$1") != *INTERP* ]]; }

# Each of these puts a tool on the PATH. If you have installed it yourself, they use yours.
need_helm() { from_conda_forge helm kubernetes-helm 4.2.0; }
need_syft() { from_conda_forge syft syft 1.44.0; }
need_zig() { from_conda_forge zig zig 0.15.2; }
need_nfpm() {
  local version=2.46.3
  PATH=$PATH:$tools/nfpm-$version/bin
  command -v nfpm > /dev/null || GOBIN=$tools/nfpm-$version/bin CGO_ENABLED=0 GOFLAGS="-trimpath -buildvcs=false" \
    timeout 900 go install -ldflags "-s -w" "github.com/goreleaser/nfpm/v2/cmd/nfpm@v$version"
}

from_conda_forge() { # COMMAND PACKAGE VERSION
  PATH=$PATH:$tools/$1-$3/bin
  command -v "$1" > /dev/null && return
  command -v micromamba > /dev/null || die "$1 is missing: install it, or install micromamba so that this script can fetch it"
  timeout 600 micromamba create --quiet --yes --prefix "$tools/$1-$3" --override-channels --channel conda-forge "$2=$3"
}
