# Builds the image of a node. From the Debian package, after scripts/package:
#   docker build --tag apus --file scripts/deploy/Dockerfile --build-arg APUS_BASE_IMAGE="$(cat .build/package/base-image)" .build/package
# From source, on a machine without Debian or Swift (untested):
#   docker build --tag apus --file scripts/deploy/Dockerfile --build-arg APUS_BUILD_IMAGE=swift:6.3.1-bookworm .

# The release that the package is built on. The package depends on that release's libraries.
ARG APUS_BASE_IMAGE=debian:bookworm-slim
ARG APUS_BUILD_IMAGE=$APUS_BASE_IMAGE

# Builds the package if the context is a checkout, and otherwise passes on the package in the context. One stage serves both cases,
# because Docker's legacy builder, the default in Debian 12, also runs stages that the image does not use.
FROM $APUS_BUILD_IMAGE AS build
COPY . /apus/
RUN cd /apus && if [ -e Package.swift ]; then \
        command -v swift || { echo 'To build from source, add --build-arg APUS_BUILD_IMAGE=swift:6.3.1-bookworm' >&2; exit 1; }; \
        apt-get update && apt-get install --yes --no-install-recommends ca-certificates dpkg-dev python3-venv \
        && scripts/package --out /apus || { tail -n 50 .build/package.log; exit 1; }; \
    fi

FROM $APUS_BASE_IMAGE
COPY --from=build /apus/apus_*.deb /tmp/
# Kubernetes can verify `runAsNonRoot` only for a numeric user.
RUN groupadd --system --gid 999 apus && useradd --system --uid 999 --gid apus --home-dir /var/lib/apus --shell /usr/sbin/nologin apus
# On Debian 13, libvips42t64 provides libvips42.
RUN apt-get update && apt-get install --yes --no-install-recommends /tmp/apus_*.deb libvips42 \
    && rm -rf /tmp/apus_*.deb /var/lib/apt/lists/* && install --directory --owner apus --group apus /var/lib/apus
USER 999:999
WORKDIR /var/lib/apus
VOLUME /var/lib/apus
# Each node picks its own name, which is stored on the volume, and detects the address to advertise to its peers.
ENV APUS_NAME=auto APUS_ADVERTISE=auto APUS_HTTP=0.0.0.0:8000 APUS_PEER=0.0.0.0:9000 APUS_DATA=/var/lib/apus/data
# For commands that are run with `docker exec` or `kubectl exec`.
ENV APUS_URL=http://127.0.0.1:8000
EXPOSE 8000 9000 9000/udp
# As PID 1, the node reaps orphaned processes, so no separate init is needed.
ENTRYPOINT ["apus", "node"]
