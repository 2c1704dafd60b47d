# Alerts of a site in the namespace "fedjob", as a plain Prometheus rules file. The chart puts its own namespace into
# the selectors. Runbook: docs/guides/on-call/site-alerts.md. Tests: tests/charts/site-alerts.yaml.
# Only the leader has series about the site; last_over_time bridges a restart or a change of leader.
groups:
  - name: fedjob-site-operator  # only for a site whose hub is in another cluster
    rules:
      - alert: FedjobSiteOperatorAbsent
        expr: absent(fedjob_hub_connected{namespace="fedjob"})
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The site's operator in {{ $labels.namespace }} is down, has no leader, or is not scraped.
          description: Running scripts continue, but none starts, and changes of the policy and of approvals have no effect.
      - alert: FedjobSiteOperatorCrashLoop
        expr: |
          max by (namespace, pod) (changes(process_start_time_seconds{namespace="fedjob"}[15m])) > 3
            and on (namespace, pod) last_over_time(fedjob_operator_build_info{namespace="fedjob"}[15m])
        labels: {severity: critical}
        annotations:
          summary: The site's operator {{ $labels.namespace }}/{{ $labels.pod }} restarted {{ $value }} times in 15 minutes.
          description: The last line of its previous log has the cause.
      - alert: FedjobHubDisconnected
        expr: max by (namespace) (last_over_time(fedjob_hub_connected{namespace="fedjob"}[5m])) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The site in {{ $labels.namespace }} is not connected to its hub.
          description: It gets no new jobs and cannot renew its certificates. The condition Connected of its SitePolicy has the cause.
      - alert: FedjobSiteCertificateNotRenewed
        expr: |
          min by (namespace, role) (last_over_time(fedjob_certificate_not_after_timestamp_seconds{namespace="fedjob"}[5m]))
            - time() < 86400
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: A certificate with the role {{ $labels.role }} in {{ $labels.namespace }} has less than a day left.
          description: The site renews certificates after two thirds of their seven days, if it is connected to its hub.
  - name: fedjob-site
    rules:
      - alert: FedjobApprovalWaiting
        # For a site in the hub's cluster, the hub's operator serves this series from its own namespace.
        expr: |
          min by (site_namespace, site) (last_over_time(fedjob_site_approval_wait_seconds{site_namespace="fedjob"}[5m])) > 3600
        labels: {severity: warning, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: A job has waited for approval at site {{ $labels.site }} for {{ $value | humanizeDuration }}.
          description: Review the waiting jobs with `fedjob approvals -n {{ $labels.site_namespace }}`.
      - alert: FedjobAuditLogNearlyFull
        expr: max by (site_namespace) (last_over_time(fedjob_site_audit_log_usage_ratio{site_namespace="fedjob"}[5m])) >= 0.8
        labels: {severity: warning, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: The audit log in {{ $labels.site_namespace }} is {{ $value | humanizePercentage }} full.
          description: When it is full, no script starts.
      - alert: FedjobAuditLogNotStored
        expr: max by (site_namespace) (fedjob_site_audit_log_store_failing{site_namespace="fedjob"}) == 1
        for: 5m
        labels: {severity: critical, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: The operator cannot write the audit log in {{ $labels.site_namespace }}.
          description: Scripts wait for their start to be recorded. The condition Audited of the SitePolicy has the cause.
      - alert: FedjobAuditLogNotArchived
        expr: max by (site_namespace) (fedjob_site_audit_log_archive_failing{site_namespace="fedjob"}) == 1
        for: 30m
        labels: {severity: warning, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: The operator cannot archive the audit log in {{ $labels.site_namespace }}.
          description: The log grows until it is full. The condition Audited of the SitePolicy has the cause.
      - alert: FedjobPrivacyBudgetNearlySpent
        expr: |
          max by (site_namespace, budget) (last_over_time(fedjob_site_privacy_spent_epsilon{site_namespace="fedjob"}[5m]))
            / max by (site_namespace, budget) (last_over_time(fedjob_site_privacy_budget_epsilon{site_namespace="fedjob"}[5m]) > 0)
            >= 0.8
        labels: {severity: warning, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: The privacy budget {{ $labels.budget }} in {{ $labels.site_namespace }} is {{ $value | humanizePercentage }} spent.
          description: Jobs that cost more than the rest are refused.
      - alert: FedjobPrivacyLedgerNotReady
        # Only NaN differs from itself.
        expr: |
          group by (site_namespace) (fedjob_site_privacy_spent_epsilon{site_namespace="fedjob"}
            != fedjob_site_privacy_spent_epsilon{site_namespace="fedjob"})
        for: 5m
        labels: {severity: critical, namespace: "{{ $labels.site_namespace }}"}
        annotations:
          summary: The ledger of the privacy budgets in {{ $labels.site_namespace }} is lost or damaged.
          description: No job runs on data with a budget. The condition LedgerReady of the SitePolicy has the cause.
      - alert: FedjobClientDisconnected
        expr: max by (namespace, job_namespace, federated_job, site) (fedjob_client_connected{namespace="fedjob"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The client of site {{ $labels.site }} is not connected to the server of job {{ $labels.job_namespace }}/{{ $labels.federated_job }}.
      - alert: FedjobClientCertificateNotRenewed
        expr: |
          min by (namespace, job_namespace, federated_job, site)
            (fedjob_client_certificate_not_after_timestamp_seconds{namespace="fedjob"}) - time() < 86400
        for: 30m
        labels: {severity: critical}
        annotations:
          summary: The certificate of site {{ $labels.site }} for job {{ $labels.job_namespace }}/{{ $labels.federated_job }} has less than a day left.
