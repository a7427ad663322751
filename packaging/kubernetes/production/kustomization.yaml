# The set-up of docs/operating/production.md: the base with TLS, Sentinel, and more memory and disk.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: electrode
resources:
  - ../sentinel
patches:
  - patch: |
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: electrode
      spec:
        template:
          spec:
            containers:
              - name: electrode
                env:
                  # Three quarters of the container's memory.
                  - name: MEMORY_LIMIT_MIB
                    value: "1536"
                  # Sentinel gives clients this name, which the certificate has.
                  - name: POD
                    valueFrom:
                      fieldRef:
                        fieldPath: metadata.name
                resources:
                  requests:
                    memory: 2Gi
                  limits:
                    memory: 2Gi
            volumes:
              - name: credentials
                secret:
                  items:
                    - key: group-key
                      path: group-key
                    - key: resp-users
                      path: resp-users
                    - key: resp-tls
                      path: resp-tls
  - target:
      kind: StatefulSet
    patch: |
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 8Gi
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --memory-limit-mib
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: $(MEMORY_LIMIT_MIB)
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --resp-announce
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: $(POD).electrode.electrode.svc.cluster.local
