# A small image of `candor` and `candor-console`: the programs and the libraries that they need, and no shell.
# From the top of the repository:
#   docker build --file deploy/docker/Dockerfile --tag candor:0.6.0 .

FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --profile dist --locked --package candor --package candor-console \
    && deploy/docker/collect /tree target/dist/candor target/dist/candor-console

# For compose.yaml alone: with a shell, so that scripts can initialize the cluster and configure the backup.
FROM debian:bookworm-slim AS setup
COPY --from=build /tree/usr/bin/candor /usr/bin/
COPY --from=build /tree/etc/ssl /etc/ssl
COPY deploy/docker/setup deploy/docker/backup /usr/bin/
# A new volume takes its owner from the directory that it is mounted on.
RUN install --directory --owner 10001 --group 10001 /cluster /data \
    /credentials/node-1 /credentials/node-2 /credentials/node-3 /credentials/prometheus \
    /credentials/gateway /credentials/console /credentials/anchor /credentials/backup
USER 10001:10001
ENTRYPOINT ["setup"]

FROM scratch
COPY --from=build /tree /
COPY --from=build --chown=10001:10001 /tree/data /data
COPY --from=build --chown=10001:10001 /tree/data /backup
USER 10001:10001
ENV PATH=/usr/bin
# Node, gateway, console, anchor and index.
EXPOSE 7401 7402 7403 7480 7490 7390 7392
VOLUME /data
ENTRYPOINT ["candor"]
CMD ["--help"]
