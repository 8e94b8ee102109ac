# Prometheus for one cluster. docs/monitoring.md says where the token and ca.pem come from.
# The alerts and the dashboard need the label `cluster`, and the name of the job. With the label `region`, a lost
# region raises one alert instead of one for each of its processes.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: regent
    scheme: https
    # Proxies and DNS servers have a label `region` of their own.
    honor_labels: true
    tls_config:
      ca_file: /etc/prometheus/regent/ca.pem
    authorization:
      credentials_file: /etc/prometheus/regent/token
    # With `regent init`, use its file, readable for Prometheus, in place of static_configs:
    # file_sd_configs: [{ files: [/etc/prometheus/regent/prometheus-targets.json] }]
    # Nodes (7408) and agents (8008). Add regent-proxy (6480), regent-purge (6481) and regent-dns (6482) if you run them.
    static_configs:
      - labels:
          cluster: prod
          region: us-east
        targets:
          - 192.0.2.10:7408
          - 192.0.2.15:8008
      - labels:
          cluster: prod
          region: us-west
        targets:
          - 192.0.2.20:7408
          - 192.0.2.25:8008
      - labels:
          cluster: prod
          region: eu-west
        targets:
          - 192.0.2.30:7408
          - 192.0.2.35:8008
