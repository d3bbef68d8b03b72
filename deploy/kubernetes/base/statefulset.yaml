apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ottla # helm: {{ include "ottla.name" . }}
  labels:
    app.kubernetes.io/name: ottla
    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
spec:
  replicas: 3 # helm: {{ .Values.replicas }}
  serviceName: ottla # helm: {{ include "ottla.name" . }}
  # Start all pods at once: no controller is ready until a majority is running.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels:
      app.kubernetes.io/name: ottla
      app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ottla
        app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "9644"
        # helm-line: checksum/properties: {{ toJson .Values.properties | sha256sum | quote }}
    spec:
      serviceAccountName: ottla # helm: {{ include "ottla.name" . }}
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets variables such as OTTLA_PORT for the services above.
      enableServiceLinks: false
      # Before a node stops, it hands over its partitions and the quorum. This is the time limit for that.
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ottla
                    app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: ottla
              app.kubernetes.io/instance: ottla # helm: {{ .Release.Name }}
      containers:
        - name: ottla
          image: ottla # helm: {{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
          imagePullPolicy: IfNotPresent # helm: {{ .Values.image.pullPolicy }}
          args: [server]
          ports:
            - {name: kafka, containerPort: 9092}
            - {name: grpc, containerPort: 9093}
            - {name: http, containerPort: 9644}
            - {name: registry, containerPort: 8081}
            - {name: rest, containerPort: 8082}
          envFrom:
            - configMapRef:
                name: ottla # helm: {{ include "ottla.name" . }}
            # Properties with passwords, for key stores or SASL. This secret is optional.
            - secretRef:
                name: ottla-secrets # helm: {{ .Values.secretName }}
                optional: true
          env:
            # The node id is the ordinal in the pod's name plus this number.
            - name: OTTLA_POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: OTTLA_NODE_ID_OFFSET
              value: "0"
            - name: NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # The address of the machine, for listeners that clients outside the cluster use.
            - name: HOST_IP
              valueFrom: {fieldRef: {fieldPath: status.hostIP}}
            # Kubernetes 1.35 copies a node's zone to its pods; for older versions, use a policy engine. Empty means no rack.
            - name: OTTLA_BROKER_RACK
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            # Use names, because a recreated pod gets a different IP address.
            - name: OTTLA_ADVERTISED_LISTENERS
              value: INSIDE://$(OTTLA_POD_NAME).ottla.$(NAMESPACE).svc:9092,CONTROLLER://$(OTTLA_POD_NAME).ottla.$(NAMESPACE).svc:9093 # helm: {{ include "ottla.advertised" . }}
            # The nodes identify each other with this secret.
            - name: OTTLA_CLUSTER_SECRET
              valueFrom:
                secretKeyRef:
                  name: ottla-cluster # helm: {{ include "ottla.name" . }}-cluster
                  key: token
            # Without a login, the HTTP ports only accept known hostnames. We add the service names to your list.
            - name: SERVICE
              value: ottla # helm: {{ include "ottla.name" . }}
            - name: BOOTSTRAP
              value: ottla-bootstrap # helm: {{ include "ottla.name" . }}-bootstrap
            - name: OTTLA_HTTP_HOSTS
              value: >-
                $(OTTLA_HTTP_HOSTS),
                $(BOOTSTRAP),$(BOOTSTRAP).$(NAMESPACE),$(BOOTSTRAP).$(NAMESPACE).svc,$(BOOTSTRAP).$(NAMESPACE).svc.cluster.local,
                $(SERVICE),$(SERVICE).$(NAMESPACE),$(SERVICE).$(NAMESPACE).svc,$(SERVICE).$(NAMESPACE).svc.cluster.local,
                $(OTTLA_POD_NAME).$(SERVICE),$(OTTLA_POD_NAME).$(SERVICE).$(NAMESPACE),
                $(OTTLA_POD_NAME).$(SERVICE).$(NAMESPACE).svc,$(OTTLA_POD_NAME).$(SERVICE).$(NAMESPACE).svc.cluster.local
          # A process that responds is alive. Recovering a large log takes time; Kubernetes must only kill a process that hangs.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 2
            failureThreshold: 3
          lifecycle:
            preStop:
              # New connections go to other nodes before this one begins to hand over.
              sleep: {seconds: 2}
          resources: # helm-block: {{- toYaml .Values.resources | nindent 12 }}
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 4Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/ottla}
            - {name: tls, mountPath: /etc/ottla/tls, readOnly: true}
      volumes:
        # Certificates and keys. This secret is optional.
        - name: tls
          secret:
            secretName: ottla-tls # helm: {{ .Values.tlsSecretName }}
            optional: true
            defaultMode: 0440
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        # helm-line: {{- with .Values.storage.className }}
        # helm-line: storageClassName: {{ . }}
        # helm-line: {{- end }}
        resources:
          requests:
            storage: 20Gi # helm: {{ .Values.storage.size }}
