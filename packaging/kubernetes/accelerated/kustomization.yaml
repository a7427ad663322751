# The same group with the fast path on each pod's own interface.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: electrode
      spec:
        template:
          spec:
            # Kubernetes gives added capabilities to root only.
            securityContext:
              runAsNonRoot: false
              runAsUser: 0
            containers:
              - name: electrode
                env:
                  - name: ACCELERATE
                    value: auto
                securityContext:
                  capabilities:
                    add: [BPF, NET_ADMIN, PERFMON]
