# Runs Redis and three nodes (or as many as --scale sets), published on local ports from 8001 upward.
# Set a cluster key first. Without one, every container on the network has full access to the cluster.
#
# export APUS_CLUSTER_KEY=$(./cluster key new)
# scripts/package && export APUS_BASE_IMAGE=$(cat .build/package/base-image)
# docker compose --file scripts/deploy/compose.yaml up --scale node=5
name: apus

services:
  redis:
    image: redis:7
    command: redis-server --appendonly yes
    volumes: ["redis:/data"]
    restart: unless-stopped
  node:
    build:
      context: ../../.build/package
      dockerfile: ../../scripts/deploy/Dockerfile
      # Taken from the environment. If it is not set, the image is based on Debian 12.
      args: [APUS_BASE_IMAGE]
    image: apus
    depends_on: [redis]
    environment:
      APUS_REDIS: redis://redis:6379/0
      APUS_CLUSTER_KEY: ${APUS_CLUSTER_KEY:-}
    deploy:
      replicas: 3
      resources:
        # The node uses this limit as its --max-memory.
        limits: {memory: 1G}
    ports: ["127.0.0.1:8001-8032:8000"]
    # Each node claims its own directory on this volume, so its data survives when the container is recreated.
    volumes: ["nodes:/var/lib/apus"]
    restart: unless-stopped
    # A node normally exits within 30 s, but one that holds the last replica of some tasks first copies them.
    stop_grace_period: 1h

volumes:
  redis:
  nodes:
