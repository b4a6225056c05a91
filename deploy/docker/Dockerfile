# A small image of `candor`: the program and the libraries that it needs, and no shell.
# From the top of the repository:
#   docker build --file deploy/docker/Dockerfile --tag candor:0.1.0 .

FROM rust:1.95-bookworm AS build
WORKDIR /source
COPY . .
RUN --mount=type=cache,target=/usr/local/cargo/registry --mount=type=cache,target=/source/target \
    cargo build --profile dist --locked --package candor \
    && deploy/docker/collect /tree target/dist/candor

# For compose.yaml alone: with a shell, so that a script can initialize the cluster.
FROM debian:bookworm-slim AS setup
COPY --from=build /tree /
COPY deploy/docker/setup /usr/bin/
RUN install --directory --owner 10001 --group 10001 /cluster
USER 10001:10001
ENTRYPOINT ["setup"]

FROM scratch
COPY --from=build /tree /
COPY --from=build --chown=10001:10001 /tree/data /data
USER 10001:10001
ENV PATH=/usr/bin
EXPOSE 7401 7402 7403
VOLUME /data
ENTRYPOINT ["candor"]
CMD ["--help"]
