# Alert rules for Prometheus. Scrape /metrics of each node; `instance` is the node that was asked.
# If one job scrapes several clusters, give the targets of each a label `cluster`: nodes of two clusters may share a name.
groups:
  - name: nodewright
    rules:
      - alert: NodewrightClusterDown
        expr: nodewright_health{state="down"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot serve. `nodewright status` names the cause."
      - alert: NodewrightAllNodesDown
        # The first line finds the clusters, whatever their job is called. The second keeps the alert beyond that day, for
        # as long as Prometheus has the targets.
        expr: |
          (
            count by (job, cluster) (last_over_time(nodewright_health[1d]))
            or count by (job, cluster) (up) and on (job, cluster) last_over_time(ALERTS{alertname="NodewrightAllNodesDown"}[1d])
          )
          unless count by (job, cluster) (nodewright_health)
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No node of {{ or $labels.cluster $labels.job }} gives metrics. Check the machines, and the key of the scraper."
      - alert: NodewrightClusterNotWell
        expr: nodewright_health{state="well"} == 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The cluster needs a look. `nodewright status` names the next step."
      - alert: NodewrightNodeDown
        expr: max by (job, cluster, node) (nodewright_node_up) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} answers no other node. Start it, or remove it."
      - alert: NodewrightLeaderChangesOften
        expr: increase(nodewright_log_leader_changes_total[15m]) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has seen more than five leaders in 15 minutes. Check links and disks."
      - alert: NodewrightSnapshotsRepeat
        expr: nodewright_log_snapshot_loops > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A follower of {{ $labels.node }} is slower than the writes. Write less, or make it faster."
      - alert: NodewrightSyncsSlow
        expr: rate(nodewright_log_sync_seconds_total[5m]) / rate(nodewright_log_syncs_total[5m]) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A sync on {{ $labels.node }} takes more than 250 ms on average. Check its disk."
      - alert: NodewrightReadsRefused
        expr: rate(nodewright_log_reads_overloaded_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} refuses reads because of overload. Create indexes, or spread the reads over the nodes."
      - alert: NodewrightHttpOverloaded
        expr: rate(nodewright_http_refused_total[5m]) + rate(nodewright_http_displaced_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} lacks room for its HTTP clients. Spread them over more nodes, or raise its limits."
      - alert: NodewrightClockWrong
        expr: abs(nodewright_clock_offset_seconds) > 5
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The clock of {{ $labels.node }} differs from the cluster's time. Set it."
      - alert: NodewrightDiskNearlyFull
        expr: min by (job, cluster, node) (nodewright_node_disk_free_bytes / nodewright_node_disk_bytes) < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} has less than a tenth of its disk left. Delete data, or enlarge the disk."
