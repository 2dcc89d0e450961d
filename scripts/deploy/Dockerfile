# scripts/package && docker build --tag apus --file scripts/deploy/Dockerfile .build/package
FROM debian:bookworm-slim
COPY apus_*.deb /tmp/
RUN apt-get update && apt-get install --yes --no-install-recommends /tmp/apus_*.deb libvips42 \
    && rm -rf /tmp/apus_*.deb /var/lib/apt/lists/* && install --directory --owner apus --group apus /var/lib/apus
USER apus
WORKDIR /var/lib/apus
VOLUME /var/lib/apus
# Each node picks its own name, which is stored on the volume, and detects the address to advertise to its peers.
ENV APUS_NAME=auto APUS_ADVERTISE=auto APUS_HTTP=0.0.0.0:8000 APUS_PEER=0.0.0.0:9000 APUS_DATA=/var/lib/apus/data
EXPOSE 8000 9000 9000/udp
# As PID 1, the node reaps orphaned processes, so no separate init is needed.
ENTRYPOINT ["apus", "node"]
