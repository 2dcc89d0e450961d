# export APUS_CLUSTER_KEY=$(./cluster key new), once: without it the cluster is open to all containers of its network.
# scripts/package && docker compose --file scripts/deploy/compose.yaml up --scale node=5
# Three nodes unless said, at ports of this machine from 8001 up, and a Redis.
name: apus

services:
  redis:
    image: redis:7
    command: redis-server --appendonly yes
    volumes: ["redis:/data"]
  node:
    build:
      context: ../../.build/package
      dockerfile: ../../scripts/deploy/Dockerfile
    image: apus
    depends_on: [redis]
    environment:
      APUS_REGISTRY: redis://redis:6379/0
      APUS_CLUSTER_KEY: ${APUS_CLUSTER_KEY:-}
    deploy:
      replicas: 3
    ports: ["127.0.0.1:8001-8032:8000"]
    # Each node has a folder of its own there, and goes on with it when its container is made anew.
    volumes: ["nodes:/var/lib/apus"]
    restart: unless-stopped
    # A node hands over what it has when it is stopped.
    stop_grace_period: 60s

volumes:
  redis:
  nodes:
