# Three replicas on one machine, for a trial. See docs/operating/kubernetes.md.
name: electrode

x-replica: &replica
  # The result of `nix build .#oci-image`.
  image: electrode:0.6.0
  restart: unless-stopped
  stop_grace_period: 30s
  configs:
    - source: group
      target: /var/lib/electrode/config.txt
  healthcheck:
    test: [CMD, electrode, wait-normal, --timeout, "3"]
    interval: 5s
    start_period: 1m

services:
  replica-0:
    <<: *replica
    command: replica --index 0 --accelerate none --durability disk --state-dir /var/lib/electrode/state --resp [::]:6379
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["replica-0:/var/lib/electrode"]
  replica-1:
    <<: *replica
    command: replica --index 1 --accelerate none --durability disk --state-dir /var/lib/electrode/state --resp [::]:6379
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["replica-1:/var/lib/electrode"]
  replica-2:
    <<: *replica
    command: replica --index 2 --accelerate none --durability disk --state-dir /var/lib/electrode/state --resp [::]:6379
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["replica-2:/var/lib/electrode"]

configs:
  group:
    content: |
      replica replica-0:51510
      replica replica-1:51510
      replica replica-2:51510

volumes:
  replica-0:
  replica-1:
  replica-2:
