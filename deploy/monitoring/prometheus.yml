# Prometheus for one cluster. docs/monitoring.md says where the token and ca.pem come from.
# The alerts and the dashboard need the label `cluster`, and the name of the job.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: regent
    scheme: https
    tls_config:
      ca_file: /etc/prometheus/regent/ca.pem
    authorization:
      credentials_file: /etc/prometheus/regent/token
    static_configs:
      - labels:
          cluster: prod
        targets:
          # nodes
          - 10.1.0.10:7408
          - 10.2.0.10:7408
          - 10.3.0.10:7408
          # agents
          - 10.1.0.20:8008
          - 10.2.0.20:8008
          - 10.3.0.20:8008
