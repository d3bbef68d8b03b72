# Three nodes, each both a broker and a controller: a good starting point for production. Set the image, storage class and size here.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../base]
