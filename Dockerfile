# check=skip=RedundantTargetPlatform
#
#   docker build .                    ha-sidecar, its built-in fence agents and CA certificates
#   docker build --target=agents .    the same on Debian, with ClusterLabs' fence agents
#
# For another architecture, add --platform=linux/arm64; buildah 1.28 does not pass --arch on to the compiler.
# Only the target agents needs emulation for it.
#
# The images are named in full, so that Dependabot finds them. --build-context replaces one.

# buildah 1.28 does not define BUILDPLATFORM here.
FROM --platform=${BUILDPLATFORM:-local} docker.io/library/golang:1.27 AS build
WORKDIR /src
COPY . .
ARG GOPROXY=""
ARG TARGETARCH
ARG VERSION=dev
# The demos set this to false, because the clients of the platforms take minutes to compile.
ARG BUILT_IN_AGENTS=true
RUN --mount=type=cache,target=/cache \
    export GOMODCACHE=${GOMODCACHE:-/cache/modules} GOCACHE=${GOCACHE:-/cache/build} CGO_ENABLED=0 GOOS=linux GOARCH=$TARGETARCH \
 && go build -ldflags "-s -w -X github.com/ha-sidecar/ha-sidecar/internal/base/version.version=$VERSION" -o /out/ ./cmd/ha-sidecar \
 && if [ "$BUILT_IN_AGENTS" != false ]; then go build -C agents -ldflags "-s -w" -o /out/ ./cmd/ha-sidecar-agent; fi

# Without the flag, buildah keeps the platform of the stage above.
FROM --platform=$TARGETPLATFORM docker.io/library/debian:12-slim AS agents

# The Azure agent imports a small part of the SDK. dpkg and the byte compiler skip the rest.
RUN azure=/usr/lib/python3/dist-packages/azure used='common core identity profiles mgmt/compute mgmt/core mgmt/network' \
 && { echo "path-exclude=$azure/*"; printf "path-include=$azure/%s/*\n" $used; printf "path-include=$azure/%s\n" __init__.py mgmt mgmt/__init__.py; } >/etc/dpkg/dpkg.cfg.d/azure \
 && mkdir -p /usr/share/python3/bcep \
 && echo "re|-4.0|$azure|(?!$(printf '%s/|' $used)/)" >/usr/share/python3/bcep/azure

# fence-agents depends on what Redfish, Proxmox and AWS need. The other packages are for IPMI, for power
# strips (SSH, SNMP, Telnet), and for GCE, OpenStack and Azure. ssh refuses a user that is not in /etc/passwd.
RUN apt-get update -qq \
 && DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends \
      ca-certificates fence-agents inetutils-telnet ipmitool openssh-client snmp \
      python3-socks python3-novaclient python3-keystoneauth1 python3-yaml python3-azure \
 && apt-get clean \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 65532 ha-sidecar \
 && useradd --uid 65532 --gid 65532 --no-log-init --home-dir /nonexistent --shell /usr/sbin/nologin ha-sidecar

# The chart's root filesystem is read-only, but every pod has a writable /dev/shm.
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin TMPDIR=/dev/shm
COPY --from=build /out/* /src/LICENSE /
USER 65532:65532

# The build fails unless the programs run, and are of one architecture. The clouds' agents contact metadata
# addresses, so only their libraries are tried.
RUN /ha-sidecar version | grep "linux/$(dpkg --print-architecture)" \
 && test -x /ha-sidecar-agent \
 && ipmitool -V \
 && /usr/bin/telnet --version \
 && fence_ipmilan -o metadata | grep -o '<resource-agent name="fence_ipmilan"' \
 && fence_redfish -o metadata | grep -o '<resource-agent name="fence_redfish"' \
 && python3 -c 'import boto3, googleapiclient.discovery, socks, google.oauth2.service_account, novaclient.client, keystoneauth1.loading, yaml' \
 && python3 -c 'import azure.identity, azure.mgmt.compute, azure.mgmt.network, msrestazure.azure_exceptions'

ARG VERSION=dev
ARG REVISION=""
ARG SOURCE=https://github.com/ha-sidecar/ha-sidecar
LABEL org.opencontainers.image.title="ha-sidecar-agents" \
      org.opencontainers.image.description="ha-sidecar with ClusterLabs' fence agents, for the power fence" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.source="$SOURCE"
ENTRYPOINT ["/ha-sidecar"]

FROM scratch AS ha-sidecar
COPY --from=build /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=build /out/* /src/LICENSE /
USER 65532:65532
ARG VERSION=dev
ARG REVISION=""
ARG SOURCE=https://github.com/ha-sidecar/ha-sidecar
LABEL org.opencontainers.image.title="ha-sidecar" \
      org.opencontainers.image.description="Moves stateful pods off dead nodes and broken volumes" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.version="$VERSION" \
      org.opencontainers.image.revision="$REVISION" \
      org.opencontainers.image.source="$SOURCE"
ENTRYPOINT ["/ha-sidecar"]
