# docker build -t "quoin:$(server/packaging/version)" .

FROM rust:1.100-bookworm AS build
RUN apt-get update \
 && apt-get install --yes --no-install-recommends ca-certificates musl-tools \
      $([ "$(uname -m)" != x86_64 ] || echo libllvmlibc-19-dev) \
 && rustup target add "$(uname -m)-unknown-linux-musl"
WORKDIR /src
COPY . .
# A file of server/packaging/train in the build's context.
ARG PROFILE
RUN server/packaging/build --binaries-only ${PROFILE:+--profile "$PROFILE"} \
 && server/packaging/image-root target/*-linux-musl/dist /image

# No USER and no ENTRYPOINT, as in etcd's image: kubeadm runs `etcd` as root on a directory of the
# host. Everything else should choose a user, and any will do.
FROM scratch
COPY --from=build /image/ /
ENV PATH=/usr/local/bin
WORKDIR /var/lib/quoin
EXPOSE 2379 2380
CMD ["quoin"]
