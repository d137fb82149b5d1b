# What to add to Prometheus' configuration. The nodes of one cluster are one job, with "tollgate" in its name.
rule_files:
  - /usr/share/tollgate/monitoring/rules.yaml

scrape_configs:
  - job_name: tollgate
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:8080"]
    # For a node with users: one of them with the role monitor.
    basic_auth:
      username: monitor
      password_file: /etc/prometheus/tollgate-password
    # For a node with [tls]:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/tollgate-ca.pem }
