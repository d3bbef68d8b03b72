# Separate controllers and brokers: the controllers are nodes 0 to 2, the brokers start at node 100. Use this for large or busy clusters,
# where the metadata should have its own machines.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [controllers, brokers, secret.yaml]
patches:
  # Kustomize adds each half's component label to the pods that its policy admits, which would keep brokers and controllers apart and lock
  # out ottla-admin. It does so after that half's own patches, so the label can only be removed here.
  - target: {kind: NetworkPolicy}
    patch: |
      - {op: remove, path: /spec/ingress/1/from/0/podSelector/matchLabels/app.kubernetes.io~1component}
      - {op: remove, path: /spec/ingress/1/from/1/podSelector/matchLabels/app.kubernetes.io~1component}
