# syntax=docker/dockerfile:1
# The Ottla image: one static binary and nothing else. Build it in the root of the repository:
#
#   docker build -f deploy/Dockerfile -t ottla .
#
# deploy/build-image creates the same image from an existing binary. It needs neither a container engine nor a base image.
FROM rust:1.95-slim-bookworm AS build
RUN apt-get update \
 && apt-get install -y --no-install-recommends gcc libc6-dev make ca-certificates \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# Crates and intermediate files stay in the builder's cache; only the binary is copied.
RUN --mount=type=cache,target=/usr/local/cargo/registry \
    --mount=type=cache,target=/source/target,sharing=locked \
    deploy/build-static \
 && mkdir -p /image/etc/ssl/certs /image/var/lib/ottla /image/run/ottla /image/tmp \
 && cp target/static/ottla LICENSE /image/ \
 && cp /etc/ssl/certs/ca-certificates.crt /image/etc/ssl/certs/ \
 && printf 'root:x:0:0::/:/none\nottla:x:65532:65532::/var/lib/ottla:/none\n' > /image/etc/passwd \
 && printf 'root:x:0:\nottla:x:65532:\n' > /image/etc/group \
 && echo 'hosts: files dns' > /image/etc/nsswitch.conf \
 && chmod 1777 /image/tmp \
 && chmod 700 /image/var/lib/ottla /image/run/ottla

FROM scratch
COPY --from=build /image/ /
# A new volume gets its owner from here.
COPY --from=build --chown=65532:65532 /image/var/lib/ottla /var/lib/ottla
COPY --from=build --chown=65532:65532 /image/run/ottla /run/ottla
USER 65532:65532
WORKDIR /var/lib/ottla
ENV PATH=/ OTTLA_LOG_DIRS=/var/lib/ottla/data OTTLA_LOG_FORMAT=json
VOLUME /var/lib/ottla
EXPOSE 8081 8082 9092 9093 9644
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=60s --retries=3 \
    CMD ["/ottla", "cluster", "await", "--local", "--quiet", "--timeout", "2s"]
ENTRYPOINT ["/ottla"]
CMD ["server"]
LABEL org.opencontainers.image.version="0.1.0"
LABEL org.opencontainers.image.title="ottla" \
      org.opencontainers.image.licenses="Apache-2.0" \
      org.opencontainers.image.description="Event streaming that speaks the Kafka protocol"
