apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../../base]
nameSuffix: -broker
labels:
  - {pairs: {app.kubernetes.io/component: broker}, includeSelectors: true}
configMapGenerator:
  - name: ottla
    behavior: merge
    literals:
      - OTTLA_PROCESS_ROLES=broker
      - OTTLA_CONTROLLER_QUORUM_VOTERS=0@ottla-controller-0.ottla-controller:9093,1@ottla-controller-1.ottla-controller:9093,2@ottla-controller-2.ottla-controller:9093
patches:
  # These patches use positions, because a value can only refer to variables that are defined before it.
  - target: {kind: StatefulSet}
    patch: |
      - {op: test, path: /spec/template/spec/containers/0/env/5/name, value: OTTLA_ADVERTISED_LISTENERS}
      - op: replace
        path: /spec/template/spec/containers/0/env/5/value
        value: INSIDE://$(OTTLA_POD_NAME).ottla-broker.$(NAMESPACE).svc:9092,CONTROLLER://$(OTTLA_POD_NAME).ottla-broker.$(NAMESPACE).svc:9093
      - {op: test, path: /spec/template/spec/containers/0/env/1/name, value: OTTLA_NODE_ID_OFFSET}
      - {op: replace, path: /spec/template/spec/containers/0/env/1/value, value: "100"}
      - {op: test, path: /spec/template/spec/containers/0/env/7/name, value: SERVICE}
      - {op: replace, path: /spec/template/spec/containers/0/env/7/value, value: ottla-broker}
      - {op: test, path: /spec/template/spec/containers/0/env/8/name, value: BOOTSTRAP}
      - {op: replace, path: /spec/template/spec/containers/0/env/8/value, value: ottla-bootstrap-broker}
  # Controllers and brokers are one cluster and share the secret in ../secret.yaml.
  - patch: |
      $patch: delete
      apiVersion: v1
      kind: Secret
      metadata: {name: ottla-cluster}
  - patch: |
      $patch: delete
      apiVersion: v1
      kind: ServiceAccount
      metadata: {name: ottla-cluster}
