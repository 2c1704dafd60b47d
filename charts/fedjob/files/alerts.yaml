# Alerts for a Prometheus that scrapes the operator and the pods of jobs, as a plain Prometheus rules file. Runbook:
# docs/guides/on-call/alerts.md. Tests: tests/charts/alerts.yaml.
groups:
  - name: fedjob-operator
    rules:
      - alert: FedjobOperatorAbsent
        expr: absent(fedjob_operator_build_info unless on (namespace) fedjob_hub_connected)  # not that of a site
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The fedjob operator is down or not scraped.
          description: Running jobs continue, but new jobs do not start and failed pods are not restarted.
      - alert: FedjobNoLeader
        expr: sum by (namespace) (max by (namespace, pod) (fedjob_operator_leader)) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: The operator in {{ $labels.namespace }} has no leader.
          description: No replica holds the Lease fedjob-operator.
      - alert: FedjobTwoLeaders
        expr: sum by (namespace) (max by (namespace, pod) (fedjob_operator_leader)) > 1  # a pod may be scraped twice
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The operator in {{ $labels.namespace }} has {{ $value }} leaders.
          description: A replica that loses the Lease must exit.
      - alert: FedjobOperatorCrashLoop
        expr: |
          changes(process_start_time_seconds[15m]) > 3
            and on (namespace, pod, instance) fedjob_operator_build_info
        labels: {severity: critical}
        annotations:
          summary: The operator {{ with $labels.pod }}{{ . }}{{ else }}{{ $labels.instance }}{{ end }} restarted {{ $value }} times in 15 minutes.
          description: The last line of its previous log has the cause.
      - alert: FedjobWatchDead
        expr: increase(fedjob_watch_missed_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The operator's watch of {{ $labels.kind }} missed changes.
          description: The kubelet restarts the replica. If the alert returns, check proxies and load balancers between it and the API server.
      - alert: FedjobPassesFail
        expr: |
          sum by (namespace, controller) (rate(fedjob_reconcile_total{result=~"error|panic"}[10m]))
            / sum by (namespace, controller) (rate(fedjob_reconcile_total[10m])) > 0.2
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value | humanizePercentage }} of the {{ $labels.controller }} controller's reconciles fail."
          description: See the operator's log, and fedjob_api_requests_total by code.
      - alert: FedjobOperatorBug
        expr: increase(fedjob_reconcile_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A reconcile of the {{ $labels.controller }} controller raised an unexpected exception.
          description: The operator's log has the traceback and the resource.
      - alert: FedjobPassHangs
        expr: fedjob_workqueue_unfinished_seconds > 180
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A reconcile of the operator has been running for {{ $value | humanizeDuration }}.
      - alert: FedjobApiForbids
        expr: sum by (namespace, verb, resource) (rate(fedjob_api_requests_total{code="403"}[10m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The API server denies the operator's requests: {{ $labels.verb }} {{ $labels.resource }}."
          description: Possible causes are a quota, an admission policy, or a role of another version.
      - alert: FedjobNamespaceForbidden
        expr: max by (namespace, watched_namespace) (fedjob_namespace_forbidden) == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The operator has no access to namespace {{ $labels.watched_namespace }}.
          description: Jobs there do not start and failed pods are not restarted. Other namespaces are not affected.
      - alert: FedjobCertificateNotRenewed
        expr: min by (namespace, role) (fedjob_certificate_not_after_timestamp_seconds) - time() < 86400
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: A {{ $labels.role }}'s certificate expires in {{ $value | humanizeDuration }} and was not renewed.
          description: The operator renews certificates after two thirds of their seven days.
      - alert: FedjobAuthorityRotationStuck
        expr: max by (namespace) (fedjob_authority_rotation_awaited_certificates) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: The rotation of the hub's CA is waiting for {{ $value }} certificates.
          description: The operator should reissue them within minutes.
      - alert: FedjobRemoteSiteDisconnected
        # Only the leader has these series; last_over_time bridges a change of leader.
        expr: |
          max by (namespace, site) (last_over_time(fedjob_site_connected[5m])) == 0
            and on (namespace, site) last_over_time(fedjob_site_last_contact_timestamp_seconds[5m])
            unless on (namespace, site) last_over_time(fedjob_site_approved[5m]) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Site {{ $labels.site }} is not connected to the hub.
          description: Running jobs continue, but the site gets no new jobs and cannot renew its certificates.
  - name: fedjob-jobs
    # These alerts carry the job's `namespace`, not the scrape target's, so that they reach the job's team.
    rules:
      - alert: FedjobJobNotAccepted
        expr: max by (job_namespace, federated_job, reason) (fedjob_job_condition{type="Accepted", status="False"}) == 1
        for: 10m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "Job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is not accepted: {{ $labels.reason }}."
          description: It does not start until the job, or what it refers to, is changed.
      - alert: FedjobJobRefused
        expr: |
          max by (job_namespace, federated_job, reason) (fedjob_job_condition{type="Admitted", status="False",
            reason!~"NotAccepted|WaitingFor.*|CopyingModel|Queued|Suspended|Suspending|Resuming|Finished"}) == 1
        for: 10m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "The API server rejects objects of job {{ $labels.job_namespace }}/{{ $labels.federated_job }}: {{ $labels.reason }}."
          description: Possible causes are a quota of the namespace, such as one on storage, an admission policy, or a role of another version.
      - alert: FedjobJobFailed
        expr: max by (job_namespace, federated_job, reason) (fedjob_job_condition{type="Failed", status="True"}) == 1
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "Job {{ $labels.job_namespace }}/{{ $labels.federated_job }} failed: {{ $labels.reason }}."
      - alert: FedjobRoundOverdue
        expr: max by (job_namespace, federated_job) (fedjob_job_condition{type="Progressing", reason="RoundOverdue"}) == 1
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: Job {{ $labels.job_namespace }}/{{ $labels.federated_job }} has reported no progress for longer than the round timeout.
      - alert: FedjobServerNotReady
        expr: |
          max by (job_namespace, federated_job, reason)
            (fedjob_job_condition{type="ServerReady", status="False", reason!~"Finished|NotStarted|NoSiteYet"}) == 1
        for: 15m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "The server of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is not ready: {{ $labels.reason }}."
      - alert: FedjobServerRestarts
        expr: |
          max by (job_namespace, federated_job)
            (fedjob_job_server_restarts - min_over_time(fedjob_job_server_restarts[30m])) > 2
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: The server of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} restarted {{ $value }} times in 30 minutes.
      - alert: FedjobWaitsForSites
        # max_over_time bridges the retries of a script that connects and fails again. A wait for room, for an
        # announced node or for an image is no fault.
        expr: |
          max by (job_namespace, federated_job, site) (max_over_time(fedjob_job_site_awaited{reason!="RoundOverdue"}[3m])) == 1
            unless on (job_namespace, federated_job) max_over_time(fedjob_job_condition{type="SitesAvailable", status="False"}[3m]) == 1
            unless on (job_namespace, federated_job, site) (
              fedjob_job_site_awaited{reason=~"WaitingForNode|Pending|Querying|FetchingBase"}
                and on (job_namespace, federated_job) fedjob_job_condition{type="Progressing", reason="WaitingForPods"} == 1
            )
        for: 15m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: Job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is waiting for site {{ $labels.site }}.
      - alert: FedjobSiteOut
        expr: |
          max by (job_namespace, federated_job, site) (fedjob_job_site_absent)
            * on (job_namespace, federated_job) group_left (reason) topk by (job_namespace, federated_job)
              (1, fedjob_job_condition{type="Degraded", status="True"})
        for: 5m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "Site {{ $labels.site }} is not participating in job {{ $labels.job_namespace }}/{{ $labels.federated_job }}: {{ $labels.reason }}."
      - alert: FedjobSiteRestarts
        # Three times in half an hour; or, for long rounds, three times in a day and in at least every other round.
        expr: |
          max by (job_namespace, federated_job, site) (fedjob_job_site_restarts - min_over_time(fedjob_job_site_restarts[30m])) > 2
            or (
              max by (job_namespace, federated_job, site) (fedjob_job_site_restarts - min_over_time(fedjob_job_site_restarts[1d])) > 2
                >= on (job_namespace, federated_job) group_left ()
              max by (job_namespace, federated_job) (fedjob_job_round - min_over_time(fedjob_job_round[1d])) / 2
            )
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: The script of site {{ $labels.site }} keeps crashing in job {{ $labels.job_namespace }}/{{ $labels.federated_job }}.
      - alert: FedjobResultLacksSite
        expr: max by (job_namespace, federated_job, site) (fedjob_job_site_missing) == 1
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: Job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is complete, but its result lacks site {{ $labels.site }}.
      - alert: FedjobSiteDisconnected
        expr: |
          max by (job_namespace, federated_job, site) (fedjob_server_site_connected) == 0
            and on (job_namespace, federated_job) fedjob_server_state{state="Running"} == 1
            unless on (job_namespace, federated_job) fedjob_job_condition{type="Progressing", reason="WaitingForPods"} == 1
        for: 15m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: Site {{ $labels.site }} is not connected to the server of job {{ $labels.job_namespace }}/{{ $labels.federated_job }}.
      - alert: FedjobRoundLate
        expr: |
          max by (job_namespace, federated_job, site) (fedjob_server_site_state{state=~"Downloading|Training|Uploading"}) == 1
            and on (job_namespace, federated_job) fedjob_server_round_elapsed_seconds / fedjob_server_round_timeout_seconds > 0.9 <= 1
            and on (job_namespace, federated_job) fedjob_server_state{state="Running"} == 1
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: Site {{ $labels.site }} is still working on a round of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} that has used 90% of its time.
          description: At the deadline, a job with a quorum closes the round without the site. Other jobs wait for it.
      - alert: FedjobSiteSlow
        expr: |
          max by (job_namespace, federated_job, site) (fedjob_server_site_state{state=~"Downloading|Training|Uploading"}) == 1
            and on (job_namespace, federated_job) fedjob_server_round_elapsed_seconds / fedjob_server_round_timeout_seconds > 1
            and on (job_namespace, federated_job) fedjob_server_state{state="Running"} == 1
        for: 1m
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: A round of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is waiting for site {{ $labels.site }} beyond its roundTimeoutSeconds.
          description: If the site shows no progress for failurePolicy.quorumTimeoutSeconds, the job fails and can be resumed.
      - alert: FedjobUpdatesRefused
        expr: |
          max by (job_namespace, federated_job, site, result)
            (increase(fedjob_server_updates_total{result!~"Accepted|Declined|PastRound"}[30m])) >= 2
        labels: {severity: warning, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: "The server of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} rejects updates from site {{ $labels.site }}: {{ $labels.result }}."
      - alert: FedjobDiskFull
        expr: max by (job_namespace, federated_job) (fedjob_server_condition{type="DiskFull"}) == 1
        for: 2m
        labels: {severity: critical, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: The volume of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} is full; the job waits for free space.
      - alert: FedjobServerCertificateExpired
        expr: max by (job_namespace, federated_job) (fedjob_server_condition{type="CertificateExpired"}) == 1
        labels: {severity: critical, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: The server certificate of job {{ $labels.job_namespace }}/{{ $labels.federated_job }} has expired; no site can connect.
      - alert: FedjobPodCertificateNotRenewed
        expr: |
          min by (job_namespace, federated_job) (fedjob_server_certificate_not_after_timestamp_seconds) - time() < 86400
            or min by (job_namespace, federated_job, site) (fedjob_client_certificate_not_after_timestamp_seconds) - time() < 86400
        for: 30m
        labels: {severity: critical, namespace: "{{ $labels.job_namespace }}"}
        annotations:
          summary: The certificate of {{ with $labels.site }}site {{ . }}{{ else }}the server{{ end }} for job {{ $labels.job_namespace }}/{{ $labels.federated_job }} expires in {{ $value | humanizeDuration }}.
