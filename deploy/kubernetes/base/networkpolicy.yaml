# All namespaces can connect to the ports for clients (Kafka, schema registry, REST API) and to the metrics port. (The console uses the
# metrics port too, but asks for a login: OTTLA_CONSOLE_ANONYMOUS.) If you restrict the Kafka port, restrict the other two with it.
# Only the nodes, and pods with the label ottla-admin, can connect to the admin port. Probes always work.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: ottla # helm: {{ include "ottla.name" . }}
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector: {}
      ports:
        - {port: kafka}
        - {port: registry}
        - {port: rest}
        - {port: http}
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: ottla
              app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
        - podSelector:
            matchLabels:
              ottla-admin: "true"
      ports:
        - {port: grpc}
