# Gives each pod its DNS name.
apiVersion: v1
kind: Service
metadata:
  name: electrode
spec:
  clusterIP: None
  # A replica becomes ready only after it has found the others.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: electrode
  ports:
    - name: replication
      port: 51510
      protocol: UDP
    - name: http
      port: 9100
---
# For Redis clients. Every ready replica serves reads and writes.
apiVersion: v1
kind: Service
metadata:
  name: electrode-redis
spec:
  selector:
    app.kubernetes.io/name: electrode
  ports:
    - name: redis
      port: 6379
