apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../../base]
nameSuffix: -controller
labels:
  - {pairs: {app.kubernetes.io/component: controller}, includeSelectors: true}
configMapGenerator:
  - name: ottla
    behavior: merge
    literals:
      - OTTLA_PROCESS_ROLES=controller
      - OTTLA_LISTENERS=CONTROLLER://:9093
      - OTTLA_CONTROLLER_QUORUM_VOTERS=0@ottla-controller-0.ottla-controller:9093,1@ottla-controller-1.ottla-controller:9093,2@ottla-controller-2.ottla-controller:9093
patches:
  # These patches use positions, because a value can only refer to variables that are defined before it.
  - target: {kind: StatefulSet}
    patch: |
      - {op: test, path: /spec/template/spec/containers/0/env/5/name, value: OTTLA_ADVERTISED_LISTENERS}
      - op: replace
        path: /spec/template/spec/containers/0/env/5/value
        value: CONTROLLER://$(OTTLA_POD_NAME).ottla-controller.$(NAMESPACE).svc:9093
      - {op: test, path: /spec/template/spec/containers/0/env/7/name, value: SERVICE}
      - {op: replace, path: /spec/template/spec/containers/0/env/7/value, value: ottla-controller}
      - {op: replace, path: /spec/template/spec/containers/0/resources, value: {requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 2Gi}}}
      - {op: replace, path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage, value: 5Gi}
  # Clients connect to brokers, and only the nodes themselves connect to controllers.
  - patch: |
      $patch: delete
      apiVersion: v1
      kind: Service
      metadata: {name: ottla-bootstrap}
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
