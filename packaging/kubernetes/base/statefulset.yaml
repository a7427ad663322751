apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: electrode
spec:
  serviceName: electrode
  replicas: 3
  # No replica is ready alone.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/name: electrode
  template:
    metadata:
      labels:
        app.kubernetes.io/name: electrode
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: electrode
      # A cluster with fewer than three zones still gets all pods.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: electrode
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: electrode
          image: electrode
          args:
            - replica
            - --index
            - $(INDEX)
            - --accelerate
            - $(ACCELERATE)
            - --durability
            - $(DURABILITY)
            - --state-dir
            - /var/lib/electrode/state
            # It closes the native port also if config.txt lacks `encrypt`.
            - --require-client-key
            # `[::]` takes IPv4 and IPv6.
            - --resp
            - "[::]:6379"
            - --http
            - "[::]:9100"
          env:
            # The number at the end of the pod's name.
            - name: INDEX
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['apps.kubernetes.io/pod-index']
            - name: ACCELERATE
              value: none
            - name: DURABILITY
              value: disk
            # Commands under `kubectl exec` use these three as well.
            - name: ELECTRODE_CONFIG
              value: /etc/electrode/config.txt
            - name: CREDENTIALS_DIRECTORY
              value: /run/credentials/electrode
            - name: ELECTRODE_CLIENT_KEY_FILE
              value: /run/credentials/electrode/group-key
          ports:
            - name: replication
              containerPort: 51510
              protocol: UDP
            - name: streams
              containerPort: 51510
            - name: redis
              containerPort: 6379
            - name: http
              containerPort: 9100
          # A replica reads its whole state before it replies. This allows ten minutes.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests:
              cpu: "1"
              memory: 1Gi
            # The store's own limit follows from this one.
            limits:
              memory: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/electrode
            - name: config
              mountPath: /etc/electrode
              readOnly: true
            - name: credentials
              mountPath: /run/credentials/electrode
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        # For `electrode import` and `restore`.
        - name: tmp
          emptyDir: {}
        - name: config
          configMap:
            name: electrode
        - name: credentials
          secret:
            secretName: electrode
            defaultMode: 0440
            # A pod doesn't start if one of them is missing.
            items:
              - key: group-key
                path: group-key
              - key: resp-users
                path: resp-users
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 4Gi
