# The nodes identify each other with this secret, so anybody who has it can act as a node. Kubernetes fills it with the token of an account
# that has no permissions; the nodes only compare it. Anyone who can read secrets or create pods in this namespace can get it. To change it,
# see docs/security.md.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: ottla-cluster # helm: {{ include "ottla.name" . }}-cluster
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Secret
metadata:
  name: ottla-cluster # helm: {{ include "ottla.name" . }}-cluster
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
  annotations:
    kubernetes.io/service-account.name: ottla-cluster # helm: {{ include "ottla.name" . }}-cluster
type: kubernetes.io/service-account-token
