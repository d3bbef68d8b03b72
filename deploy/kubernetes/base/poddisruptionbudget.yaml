# Only one node at a time may stop: with three replicas and min.insync.replicas=2, a partition cannot tolerate losing a second one.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ottla # helm: {{ include "ottla.name" . }}
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
