# Scrapes the pods of ../kubernetes.yaml and evaluates the alerting rules in this directory.
# That cluster requires tokens. The first lines of ../keda.yaml create the secret `apus-watch`; mount it into the Prometheus pod.
# Use the upstream Prometheus image: Debian builds Prometheus without Kubernetes discovery.
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - apus.rules.yml

scrape_configs:
  # The alerting rules select nodes by this job name.
  - job_name: apus
    authorization:
      credentials_file: /etc/prometheus/secrets/apus-watch/token
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_container_port_name]
        regex: apus;http
        action: keep
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
