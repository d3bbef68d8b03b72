# Three nodes, each both a broker and a controller. Apply an overlay, not this directory: kubectl apply -k deploy/kubernetes/overlays/three
# This is also the source of the Helm chart: `deploy/kubernetes/make-chart` turns every "# helm:" comment into a template.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - serviceaccount.yaml
  - secret.yaml
  - services.yaml
  - statefulset.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
# Kustomize adds a hash of the content to the name, so a changed property restarts the pods one by one.
configMapGenerator:
  - name: ottla
    envs: [properties.env]
images:
  - name: ottla
    newTag: "0.1.0"
