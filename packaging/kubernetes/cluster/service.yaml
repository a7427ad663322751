# Cluster clients learn the pods' addresses here.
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
