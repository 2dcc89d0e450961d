# prometheus --config.file=scripts/deploy/prometheus/prometheus.yml
# Scrapes the three local nodes that `./cluster up 3` starts and evaluates the alerting rules in this directory.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - apus.rules.yml

scrape_configs:
  # The alerting rules select nodes by this job name.
  - job_name: apus
    static_configs:
      - targets: ["127.0.0.1:8000", "127.0.0.1:8001", "127.0.0.1:8002"]
