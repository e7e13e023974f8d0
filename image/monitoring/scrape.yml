# How Prometheus scrapes pg-witness: add the job to your prometheus.yml. Rules and
# dashboard expect its name.
scrape_configs:
  - job_name: pg-witness
    scrape_interval: 15s
    static_configs:
      # The `http.listen` of each witness.
      - targets: ["10.0.0.9:8272"]
    # If `http.token_file` is set, as on a generated appliance:
    # authorization: {credentials_file: /etc/prometheus/pg-witness.token}
rule_files: [alerts.yml]
