# The names of the pods. They also resolve for pods that are not ready, because a new quorum forms from such pods.
apiVersion: v1
kind: Service
metadata:
  name: ottla # helm: {{ include "ottla.name" . }}
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9093, targetPort: grpc}
    - {name: http, port: 9644, targetPort: http}
    - {name: registry, port: 8081, targetPort: registry}
    - {name: rest, port: 8082, targetPort: rest}
---
# A single address for a client's first connection; it routes to a ready node: bootstrap.servers=ottla-bootstrap:9092
apiVersion: v1
kind: Service
metadata:
  name: ottla-bootstrap # helm: {{ include "ottla.name" . }}-bootstrap
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
spec:
  selector:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
  ports:
    - {name: kafka, port: 9092, targetPort: kafka}
    - {name: grpc, port: 9093, targetPort: grpc}
    - {name: registry, port: 8081, targetPort: registry}
    - {name: rest, port: 8082, targetPort: rest}
