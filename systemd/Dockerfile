# The container image. Build it from the root of the checkout: docker build -f systemd/Dockerfile -t flumen .
FROM rust:1-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends cmake python3
WORKDIR /source
COPY . .
# The build context has no git history. For the commit in --version: --build-arg FLUMEN_COMMIT=$(git rev-parse --short HEAD)
ARG FLUMEN_COMMIT
RUN cargo install --locked --profile packaged --path net/flumen --root /built
RUN systemd/licenses >/built/third-party-licenses

FROM debian:bookworm-slim
# For object stores and OAuth servers with TLS.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates libgssapi-krb5-2 && rm -rf /var/lib/apt/lists
COPY --from=build /built/bin/flumen /usr/bin/flumen
COPY --from=build /built/third-party-licenses /usr/share/doc/flumen/
RUN useradd --system --user-group flumen && install -d -m 0750 -o flumen -g flumen /var/lib/flumen
USER flumen
VOLUME /var/lib/flumen
# A node with security writes the credentials that the first command uses.
HEALTHCHECK --start-period=5m CMD flumen status --credentials /var/lib/flumen/local-admin 2>/dev/null || flumen status
ENTRYPOINT ["flumen"]
# The default listens on loopback, for --network host. With published ports, use:
# start --security FOLDER --native 0.0.0.0:9644 --kafka 0.0.0.0:9092 --set kafka_advertised=HOST
CMD ["start"]
