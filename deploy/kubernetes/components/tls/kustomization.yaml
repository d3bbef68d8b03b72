# Encrypts client and inter-broker connections, with the certificate in the secret ottla-tls. It contains two files:
# tls-combined.pem with the key and the certificate chain, and ca.crt with the CA certificate. cert-manager can create both
# (additionalOutputFormats: CombinedPEM). To create them yourself:
#
#   cat tls.key tls.crt > tls-combined.pem
#   kubectl create secret generic ottla-tls --from-file=tls-combined.pem --from-file=ca.crt
#
# The certificate must contain the names *.ottla.NAMESPACE.svc and ottla-bootstrap.NAMESPACE.svc, and the names that clients outside the
# cluster use. It must allow both server and client authentication, because brokers connect to each other. To ask clients for certificates
# too, set OTTLA_SSL_CLIENT_AUTH=required. The schema registry and the REST API use the same certificate; to let their clients sign in
# with certificates, also set OTTLA_LISTENER_NAME_HTTP_SSL_CLIENT_AUTH=requested.
#
# Raft and the admin port are not encrypted here; the NetworkPolicy limits them to the nodes. To encrypt them too, use CONTROLLER:SSL in the
# map below, and a certificate that also contains the names ottla-0.ottla, ottla-1.ottla and so on, by which controllers connect to each
# other. Commands then need more options: kubectl exec ottla-0 -- /ottla --server ottla-0.ottla.NAMESPACE.svc:9093
# --tls-ca /etc/ottla/tls/ca.crt cluster status
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: ottla
    behavior: merge
    literals:
      - OTTLA_LISTENER_SECURITY_PROTOCOL_MAP=INSIDE:SSL,OUTSIDE:SSL,CONTROLLER:PLAINTEXT
      - OTTLA_REGISTRY_LISTENER=https://:8081
      - OTTLA_REST_LISTENER=https://:8082
      - OTTLA_SSL_KEYSTORE_TYPE=PEM
      - OTTLA_SSL_KEYSTORE_LOCATION=/etc/ottla/tls/tls-combined.pem
      - OTTLA_SSL_TRUSTSTORE_TYPE=PEM
      - OTTLA_SSL_TRUSTSTORE_LOCATION=/etc/ottla/tls/ca.crt
