# Sample Prometheus configuration. Use one job per cluster, and include "tollgate" in the job name.
rule_files:
  - /usr/share/tollgate/monitoring/rules.yaml

scrape_configs:
  - job_name: tollgate
    scrape_interval: 15s
    static_configs:
      - targets: ["127.0.0.1:8080"]
    # If authentication is enabled, scrape as a user with the monitor role.
    basic_auth:
      username: monitor
      password_file: /etc/prometheus/tollgate-password
    # If [tls] is configured, uncomment these lines:
    # scheme: https
    # tls_config: { ca_file: /etc/prometheus/tollgate-ca.pem }
