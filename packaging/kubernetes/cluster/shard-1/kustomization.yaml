apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
nameSuffix: -shard1
resources:
  - ../../base
labels:
  - pairs:
      app.kubernetes.io/instance: shard1
    includeSelectors: true
configMapGenerator:
  - name: electrode
    behavior: replace
    files:
      - config.txt
