# Prometheus in the profile observe of docker-compose.yml.
global:
  scrape_interval: 5s
  evaluation_interval: 5s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: walferry
    static_configs:
      - targets: [walferry:9400]
