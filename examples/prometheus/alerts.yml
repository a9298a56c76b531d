# Prometheus alert rules for Chinwag devices that nobody watches. See docs/guides/fleet.md.
# The durations suit devices that are always on and add rows at least daily. Lengthen them if yours sleep or log less often.
groups:
  - name: chinwag-membership
    rules:
      - alert: ChinwagDown
        expr: up{job="chinwag"} == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Chinwag on {{ $labels.instance }} does not answer."

      - alert: ChinwagIsolated
        expr: chinwag_peers{state="live"} == 0 and ignoring (state) sum without (state) (chinwag_peers{state=~"quiet|lost"}) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reaches no other device. Run chinwag doctor on it."

      # Any inviter renews a certificate once less than 22.5 days remain.
      - alert: ChinwagCertificateExpiring
        expr: chinwag_certificate_expiry_time_seconds - time() < 21 * 86400
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "The membership of {{ $labels.instance }} is not being renewed. Start a device that can invite, or run chinwag recover."

      - alert: ChinwagSingleInviter
        expr: chinwag_membership_warning{kind="single-inviter"} == 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "The network of {{ $labels.instance }} depends on one inviter. Run chinwag promote on its founder."

      - alert: ChinwagRevoked
        expr: chinwag_revoked == 1
        labels: {severity: critical}
        annotations:
          summary: "The membership of {{ $labels.instance }} was revoked."

  - name: chinwag-tasks
    rules:
      - alert: ChinwagTaskFailed
        expr: chinwag_task_state{state="failed"} == 1
        for: 1h
        labels: {severity: critical}
        annotations:
          summary: "The task {{ $labels.task }} has failed on {{ $labels.instance }}. Run chinwag status on it."

      # An update waits for three days for an absent device, and then continues by itself.
      - alert: ChinwagTaskStalled
        expr: sum without (state) (chinwag_task_state{state=~"blocked|listening|paused|preparing"}) == 1
        for: 4d
        labels: {severity: warning}
        annotations:
          summary: "The task {{ $labels.task }} has not run on {{ $labels.instance }} for four days. Run chinwag status on it."

      - alert: ChinwagModelStale
        expr: chinwag_model_age_seconds > 7 * 86400 unless ignoring (state) chinwag_task_state{state="ended"}
        labels: {severity: warning}
        annotations:
          summary: "The model of {{ $labels.task }} on {{ $labels.instance }} has not been updated for a week."

      - alert: ChinwagModelWorseThanLocal
        expr: chinwag_model_worse_than_local == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} serves a model of {{ $labels.task }} that is clearly worse than its own. Run chinwag status on it."

      - alert: ChinwagModelHeld
        expr: chinwag_model_held == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} holds back the newest model of {{ $labels.task }}, which is clearly worse on its rows. Run chinwag status on it to see whose rows changed."

      - alert: ChinwagScoreFell
        expr: chinwag_score_fell == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The score of {{ $labels.task }} on {{ $labels.instance }} is clearly below its best. Run chinwag status on it."

      - alert: ChinwagDevicesMissing
        expr: chinwag_model_missing_devices > 0 unless ignoring (state) chinwag_task_state{state="ended"}
        for: 4d
        labels: {severity: warning}
        annotations:
          summary: "The model of {{ $labels.task }} on {{ $labels.instance }} lacks the rows of {{ $value }} of its devices."

      # A rotated log is short until it has collected enough rows again, and the model keeps its earlier rows meanwhile.
      - alert: ChinwagFileUnreadable
        expr: chinwag_task_unreadable_files > 0
        for: 2d
        labels: {severity: warning}
        annotations:
          summary: "A data file of {{ $labels.task }} has been short or unreadable for two days. Run chinwag status on {{ $labels.instance }}."

      - alert: ChinwagContributorSilent
        expr: chinwag_model_offline_rows_age_seconds > 7 * 86400 unless ignoring (state) chinwag_task_state{state="ended"}
        labels: {severity: warning}
        annotations:
          summary: "An offline device has added no rows to {{ $labels.task }} for a week. Run chinwag status on {{ $labels.instance }}."

      - alert: ChinwagFeedFailing
        expr: chinwag_feed_failing + chinwag_feed_warning > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The feed of {{ $labels.dataset }} has a problem on {{ $labels.instance }}. Run chinwag status on it."

      - alert: ChinwagLoopFailing
        expr: chinwag_loop_failing > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The background loop '{{ $labels.loop }}' keeps failing on {{ $labels.instance }}. Read the daemon's log."

      - alert: ChinwagRequestWaiting
        expr: chinwag_requests_waiting > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "A request ({{ $labels.of }}) waits for the owner of {{ $labels.instance }}. Run chinwag status on it."
