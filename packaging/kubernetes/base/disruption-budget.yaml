apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: electrode
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: electrode
