# prometheus --config.file=scripts/deploy/prometheus/prometheus.yml
# Asks three nodes of this machine, as `./cluster up 3` starts them, and looks after the alerts beside this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - apus.rules.yml

scrape_configs:
  # The alerts know the nodes by the name of this job.
  - job_name: apus
    static_configs:
      - targets: ["127.0.0.1:8000", "127.0.0.1:8001", "127.0.0.1:8002"]
