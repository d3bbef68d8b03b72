# Requires a password on every listener, and enables ACLs. List it after components/tls. It needs the secret ottla-secrets and more names in
# the certificate: see "Require passwords" in ../../README.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: ottla
    behavior: merge
    literals:
      - OTTLA_LISTENER_SECURITY_PROTOCOL_MAP=INSIDE:SASL_SSL,OUTSIDE:SASL_SSL,CONTROLLER:SASL_SSL
      - OTTLA_SASL_ENABLED_MECHANISMS=PLAIN,SCRAM-SHA-512
      - OTTLA_SASL_MECHANISM_INTER_BROKER_PROTOCOL=PLAIN
      - OTTLA_SASL_MECHANISM_CONTROLLER_PROTOCOL=PLAIN
      - OTTLA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer
      - OTTLA_SUPER_USERS=User:node
patches:
  # Fail unless components/tls came first. If it came later, it would replace the map above and turn passwords off.
  - target: {kind: ConfigMap, name: ottla}
    patch: |
      - {op: test, path: /data/OTTLA_SSL_KEYSTORE_TYPE, value: PEM}
