# The same group for Sentinel clients: only the primary reports itself as the master.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
patches:
  - target:
      kind: StatefulSet
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --resp-roles
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --resp-sentinel
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: "[::]:26379"
      - op: add
        path: /spec/template/spec/containers/0/ports/-
        value: {name: sentinel, containerPort: 26379}
  - patch: |
      apiVersion: v1
      kind: Service
      metadata:
        name: electrode-redis
      spec:
        ports:
          - name: sentinel
            port: 26379
