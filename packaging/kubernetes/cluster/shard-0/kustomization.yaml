apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
nameSuffix: -shard0
resources:
  - ../../base
labels:
  - pairs:
      app.kubernetes.io/instance: shard0
    includeSelectors: true
configMapGenerator:
  - name: electrode
    behavior: replace
    files:
      - config.txt
