# Unit tests of the rules whose expressions combine series: promtool test rules alerts_test.yml
rule_files: [alerts.yml]
evaluation_interval: 4m
tests:
  - interval: 4m
    input_series:
      - series: 'up{job="chinwag", instance="pi"}'
        values: 0x200
      - series: 'up{job="chinwag", instance="nas"}'
        values: 1x200
    alert_rule_test:
      - alertname: ChinwagDown
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, job: chinwag}
            exp_annotations:
              summary: Chinwag on pi does not answer.

  - interval: 4m
    input_series:
      - series: 'chinwag_peers{instance="pi", state="live"}'
        values: 0x200
      - series: 'chinwag_peers{instance="pi", state="lost"}'
        values: 2x200
      - series: 'chinwag_peers{instance="new", state="live"}'
        values: 0x200
      - series: 'chinwag_peers{instance="new", state="lost"}'
        values: 0x200
    alert_rule_test:
      - alertname: ChinwagIsolated
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, state: live}
            exp_annotations:
              summary: pi reaches no other device. Run chinwag doctor on it.

  - interval: 4m
    input_series:
      - series: 'chinwag_certificate_expiry_time_seconds{instance="pi"}'
        values: 1728000x200
      - series: 'chinwag_certificate_expiry_time_seconds{instance="nas"}'
        values: 2160000x200
    alert_rule_test:
      - alertname: ChinwagCertificateExpiring
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: pi, severity: critical}
            exp_annotations:
              summary: The membership of pi is not being renewed. Start a device that can invite, or run chinwag recover.

  - interval: 4m
    input_series:
      - series: 'chinwag_task_state{instance="pi", task="air", state="blocked"}'
        values: 1x700 stale
      - series: 'chinwag_task_state{instance="pi", task="air", state="listening"}'
        values: _x701 1x900
      - series: 'chinwag_task_state{instance="nas", task="air", state="running"}'
        values: 1x1600
    alert_rule_test:
      - alertname: ChinwagTaskStalled
        eval_time: 100h
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, task: air}
            exp_annotations:
              summary: The task air has not run on pi for four days. Run chinwag status on it.

  - interval: 4m
    input_series:
      - series: 'chinwag_model_age_seconds{instance="pi", task="air"}'
        values: 700000x200
      - series: 'chinwag_model_age_seconds{instance="pi", task="old"}'
        values: 700000x200
      - series: 'chinwag_task_state{instance="pi", task="old", state="ended"}'
        values: 1x200
    alert_rule_test:
      - alertname: ChinwagModelStale
        eval_time: 1h
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, task: air}
            exp_annotations:
              summary: The model of air on pi has not been updated for a week.

  - interval: 4m
    input_series:
      - series: 'chinwag_model_worse_than_local{instance="pi", task="air"}'
        values: 1x200
      - series: 'chinwag_model_worse_than_local{instance="nas", task="air"}'
        values: 0x200
    alert_rule_test:
      - alertname: ChinwagModelWorseThanLocal
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, task: air}
            exp_annotations:
              summary: pi serves a model of air that is clearly worse than its own. Run chinwag status on it.

  - interval: 4m
    input_series:
      - series: 'chinwag_model_held{instance="pi", task="air"}'
        values: 1x200
      - series: 'chinwag_model_held{instance="nas", task="air"}'
        values: 0x200
      - series: 'chinwag_score_fell{instance="pi", task="air"}'
        values: 0x200
      - series: 'chinwag_score_fell{instance="nas", task="air"}'
        values: 1x200
    alert_rule_test:
      - alertname: ChinwagModelHeld
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: pi, severity: warning, task: air}
            exp_annotations:
              summary: pi holds back the newest model of air, which is clearly worse on its rows. Run chinwag status on it to see whose rows changed.
      - alertname: ChinwagScoreFell
        eval_time: 2h
        exp_alerts:
          - exp_labels: {instance: nas, severity: warning, task: air}
            exp_annotations:
              summary: The score of air on nas is clearly below its best. Run chinwag status on it.
