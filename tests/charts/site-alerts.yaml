# Run with `promtool test rules tests/charts/site-alerts.yaml`. Each alert of a site fires on time, survives a change of
# leader, and ignores other sites.
rule_files: [../../charts/fedjob-site/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a healthy site with a short outage and a prompt approval, beside a site where everything is wrong
    interval: 1m
    input_series:
      - {series: 'fedjob_hub_connected{namespace="fedjob", pod="a"}', values: 1x10 0x8 1x40}
      - {series: 'fedjob_operator_build_info{namespace="fedjob", pod="a"}', values: 1x60}
      - {series: 'process_start_time_seconds{namespace="fedjob", pod="a"}', values: 0x10 600x50}
      - {series: 'process_start_time_seconds{namespace="fedjob", pod="client"}', values: 0+60x60}
      - {series: 'fedjob_certificate_not_after_timestamp_seconds{namespace="fedjob", role="site-operator"}', values: 140000x60}
      - {series: 'fedjob_site_approval_wait_seconds{site_namespace="fedjob", site="a"}', values: 0+60x50 0x9}
      - {series: 'fedjob_client_connected{namespace="fedjob", job_namespace="t", federated_job="j", site="a"}', values: 1x10 0x10 1x40}
      - {series: 'fedjob_site_audit_log_usage_ratio{site_namespace="fedjob"}', values: 0.79x60}
      - {series: 'fedjob_site_audit_log_usage_ratio{site_namespace="other"}', values: 1x60}
      - {series: 'fedjob_site_audit_log_store_failing{site_namespace="fedjob"}', values: 0x10 1x3 0x45}
      - {series: 'fedjob_site_audit_log_archive_failing{site_namespace="fedjob"}', values: 0x10 1x20 0x28}
      - {series: 'fedjob_site_audit_log_store_failing{site_namespace="other"}', values: 1x60}
      - {series: 'fedjob_site_privacy_budget_epsilon{site_namespace="fedjob", budget="a"}', values: 8x60}
      - {series: 'fedjob_site_privacy_spent_epsilon{site_namespace="fedjob", budget="a"}', values: 6.3x60}
      - {series: 'fedjob_hub_connected{namespace="other"}', values: 0x60}
      - {series: 'fedjob_certificate_not_after_timestamp_seconds{namespace="other", role="site"}', values: 0x60}
      - {series: 'fedjob_site_approval_wait_seconds{site_namespace="other", site="b"}', values: 9000x60}
      - {series: 'fedjob_client_connected{namespace="other", job_namespace="t", federated_job="j", site="b"}', values: 0x60}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[1h])', eval_time: 60m, exp_samples: []}

  - name: only a standby replica and the operator of another site are left
    interval: 1m
    input_series:
      - {series: 'fedjob_hub_connected{namespace="fedjob", pod="a"}', values: 1x1 stale}
      - {series: 'fedjob_operator_build_info{namespace="fedjob", pod="b"}', values: 1x10}
      - {series: 'fedjob_hub_connected{namespace="other"}', values: 1x10}
    alert_rule_test:
      - {alertname: FedjobSiteOperatorAbsent, eval_time: 6m, exp_alerts: []}
      - alertname: FedjobSiteOperatorAbsent
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: fedjob}
            exp_annotations:
              summary: The site's operator in fedjob is down, has no leader, or is not scraped.
              description: Running scripts continue, but none starts, and changes of the policy and of approvals have no effect.

  - name: the hub is away and a job waits, with a change of leader in minutes 6 to 8
    interval: 1m
    input_series:
      - {series: 'fedjob_hub_connected{namespace="fedjob", pod="a"}', values: 1x1 0x3 stale}
      - {series: 'fedjob_hub_connected{namespace="fedjob", pod="b"}', values: _x8 0x6 1x9}
      - {series: 'fedjob_site_approval_wait_seconds{namespace="sys", pod="a", site_namespace="fedjob", site="a"}', values: 3420+60x5 stale}
      - {series: 'fedjob_site_approval_wait_seconds{namespace="sys", pod="b", site_namespace="fedjob", site="a"}', values: _x8 3900 0x9}
    alert_rule_test:
      - {alertname: FedjobHubDisconnected, eval_time: 11m, exp_alerts: []}
      - alertname: FedjobHubDisconnected
        eval_time: 12m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fedjob}
            exp_annotations:
              summary: The site in fedjob is not connected to its hub.
              description: It gets no new jobs and cannot renew its certificates. The condition Connected of its SitePolicy has the cause.
      - {alertname: FedjobHubDisconnected, eval_time: 15m, exp_alerts: []}
      - {alertname: FedjobApprovalWaiting, eval_time: 3m, exp_alerts: []}
      - alertname: FedjobApprovalWaiting
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fedjob, site_namespace: fedjob, site: a}
            exp_annotations:
              summary: A job has waited for approval at site a for 1h 2m 0s.
              description: Review the waiting jobs with `fedjob approvals -n fedjob`.
      - {alertname: FedjobApprovalWaiting, eval_time: 9m, exp_alerts: []}

  - name: certificates run out, a client stays away, and the operator restarts again and again
    interval: 1m
    input_series:
      - {series: 'fedjob_hub_connected{namespace="fedjob", pod="a"}', values: 1x40}
      - {series: 'fedjob_operator_build_info{namespace="fedjob", pod="a"}', values: 1x40}
      - {series: 'process_start_time_seconds{namespace="fedjob", pod="a"}', values: 0x25 1+60x14}
      - {series: 'fedjob_certificate_not_after_timestamp_seconds{namespace="fedjob", role="site"}', values: 80000x9 stale 80000x29}
      - {series: 'fedjob_client_connected{namespace="fedjob", job_namespace="t", federated_job="j", site="a"}', values: 1x14 0x25}
      - {series: 'fedjob_client_certificate_not_after_timestamp_seconds{namespace="fedjob", job_namespace="t", federated_job="j", site="a"}', values: 80000x40}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 28m
        exp_samples: []
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 29m
        exp_samples: [{labels: '{alertname="FedjobSiteOperatorCrashLoop"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing", namespace="fedjob"})
        eval_time: 30m
        exp_samples:
          - {labels: '{alertname="FedjobSiteOperatorCrashLoop"}', value: 1}
          - {labels: '{alertname="FedjobSiteCertificateNotRenewed"}', value: 1}
          - {labels: '{alertname="FedjobClientDisconnected"}', value: 1}
          - {labels: '{alertname="FedjobClientCertificateNotRenewed"}', value: 1}

  - name: a privacy budget is nearly spent, and then its ledger is lost
    interval: 1m
    input_series:
      - {series: 'fedjob_site_privacy_budget_epsilon{pod="a", site_namespace="fedjob", budget="patients"}', values: 8x12}
      - {series: 'fedjob_site_privacy_spent_epsilon{pod="a", site_namespace="fedjob", budget="patients"}', values: 7.2x3 NaN NaN NaN NaN NaN NaN NaN}
    alert_rule_test:
      - alertname: FedjobPrivacyBudgetNearlySpent
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fedjob, site_namespace: fedjob, budget: patients}
            exp_annotations:
              summary: The privacy budget patients in fedjob is 90% spent.
              description: Jobs that cost more than the rest are refused.
      - {alertname: FedjobPrivacyLedgerNotReady, eval_time: 8m, exp_alerts: []}
      - alertname: FedjobPrivacyLedgerNotReady
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: fedjob, site_namespace: fedjob}
            exp_annotations:
              summary: The ledger of the privacy budgets in fedjob is lost or damaged.
              description: No job runs on data with a budget. The condition LedgerReady of the SitePolicy has the cause.

  - name: the audit log fills up and is archived
    interval: 1m
    input_series:
      - {series: 'fedjob_site_audit_log_usage_ratio{namespace="sys", pod="a", site_namespace="fedjob"}', values: 0.85x3 0.002x3}
    alert_rule_test:
      - alertname: FedjobAuditLogNearlyFull
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fedjob, site_namespace: fedjob}
            exp_annotations:
              summary: The audit log in fedjob is 85% full.
              description: When it is full, no script starts.
      - {alertname: FedjobAuditLogNearlyFull, eval_time: 5m, exp_alerts: []}

  - name: the audit log can be neither written nor archived
    interval: 1m
    input_series:
      - {series: 'fedjob_site_audit_log_store_failing{namespace="sys", pod="a", site_namespace="fedjob"}', values: 1x10 0x30}
      - {series: 'fedjob_site_audit_log_archive_failing{namespace="sys", pod="a", site_namespace="fedjob"}', values: 1x40}
    alert_rule_test:
      - alertname: FedjobAuditLogNotStored
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: critical, namespace: fedjob, site_namespace: fedjob}
            exp_annotations:
              summary: The operator cannot write the audit log in fedjob.
              description: Scripts wait for their start to be recorded. The condition Audited of the SitePolicy has the cause.
      - {alertname: FedjobAuditLogNotStored, eval_time: 12m, exp_alerts: []}
      - {alertname: FedjobAuditLogNotArchived, eval_time: 29m, exp_alerts: []}
      - alertname: FedjobAuditLogNotArchived
        eval_time: 31m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fedjob, site_namespace: fedjob}
            exp_annotations:
              summary: The operator cannot archive the audit log in fedjob.
              description: The log grows until it is full. The condition Audited of the SitePolicy has the cause.
