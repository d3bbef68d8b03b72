# Number of nodes. The first `controllers` of them are also controllers: one, three or five. You cannot change `controllers` later.
replicas: 3
controllers: 3

image:
  repository: ottla
  # Empty: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent

# Kafka's properties: OTTLA_LOG_RETENTION_HOURS sets log.retention.hours. `ottla config reference` lists all of them.
# A change restarts the nodes one by one.
properties:
  OTTLA_PROCESS_ROLES: broker,controller
  OTTLA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  OTTLA_LISTENERS: INSIDE://:9092,CONTROLLER://:9093
  OTTLA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  OTTLA_INTER_BROKER_LISTENER_NAME: INSIDE
  OTTLA_CONSOLE_ANONYMOUS: local
  # Additional hostnames for the HTTP ports, for example for an ingress. The chart adds the names of its services.
  OTTLA_HTTP_HOSTS: localhost
  OTTLA_DEFAULT_REPLICATION_FACTOR: "3"
  OTTLA_MIN_INSYNC_REPLICAS: "2"
  OTTLA_OFFSETS_TOPIC_REPLICATION_FACTOR: "3"
  OTTLA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "3"
  OTTLA_TRANSACTION_STATE_LOG_MIN_ISR: "2"

# Added to the advertised listeners of every pod, for example ",OUTSIDE://$(HOST_IP):{ordinal+30092}". Also add the listener to
# OTTLA_LISTENERS above, and create a NodePort service for each pod.
advertisedListenersMore: ""

# Optional secret with more properties, such as OTTLA_SSL_KEYSTORE_PASSWORD.
secretName: ottla-secrets
# Optional secret that is mounted at /etc/ottla/tls.
tlsSecretName: ottla-tls

storage:
  # Empty: the cluster's default.
  className: ""
  size: 20Gi

resources:
  requests:
    cpu: 500m
    memory: 1Gi
  limits:
    memory: 4Gi

networkPolicy:
  enabled: true

# Needs the Prometheus operator.
serviceMonitor:
  enabled: false
