# A Redis Cluster of three groups, each like the base. See docs/operating/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: electrode
resources:
  - shard-0
  - shard-1
  - shard-2
  - service.yaml
