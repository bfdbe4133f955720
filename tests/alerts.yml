# Tests of docker/alerts.yml: `promtool test rules tests/alerts.yml`.
rule_files: [../docker/alerts.yml]
evaluation_interval: 1m
tests:
  - name: a node of one cluster does not hide its namesake in another
    interval: 1m
    input_series:
      - { series: 'nodewright_node_up{job="j",cluster="a",instance="a1",node="n3"}', values: 0x30 }
      - { series: 'nodewright_node_up{job="j",cluster="b",instance="b1",node="n3"}', values: 1x30 }
    alert_rule_test:
      - eval_time: 20m
        alertname: NodewrightNodeDown
        exp_alerts:
          - exp_labels: { job: j, cluster: a, node: n3, severity: warning }
            exp_annotations: { summary: "n3 answers no other node. Start it, or remove it." }

  - name: an outage is reported until the cluster returns, also beside a sound cluster and other jobs
    interval: 5m
    input_series:
      - { series: 'nodewright_health{job="j",cluster="a",instance="a1",state="well"}', values: 1 1 stale _x600 1x10 }
      - { series: 'up{job="j",cluster="a",instance="a1"}', values: 1 1 0x600 1x10 }
      - { series: 'nodewright_health{job="j",cluster="b",instance="b1",state="well"}', values: 1x620 }
      - { series: 'up{job="j",cluster="b",instance="b1"}', values: 1x620 }
      - { series: 'up{job="other",instance="o1"}', values: 0x620 }
    alert_rule_test:
      - eval_time: 1h
        alertname: NodewrightAllNodesDown
        exp_alerts: &down
          - exp_labels: { job: j, cluster: a, severity: critical }
            exp_annotations: { summary: "No node of a gives metrics. Check the machines, and the key of the scraper." }
      - { eval_time: 50h, alertname: NodewrightAllNodesDown, exp_alerts: *down }
      - { eval_time: 51h, alertname: NodewrightAllNodesDown, exp_alerts: [] }

  - name: a cluster without a label whose targets were removed is forgotten after a day
    interval: 5m
    input_series:
      - { series: 'nodewright_health{job="j",instance="a1",state="well"}', values: 1 1 stale }
      - { series: 'up{job="j",instance="a1"}', values: 1 1 stale }
    alert_rule_test:
      - eval_time: 23h
        alertname: NodewrightAllNodesDown
        exp_alerts:
          - exp_labels: { job: j, severity: critical }
            exp_annotations: { summary: "No node of j gives metrics. Check the machines, and the key of the scraper." }
      - { eval_time: 25h, alertname: NodewrightAllNodesDown, exp_alerts: [] }
