# Three replicas on one machine, for a trial. See docs/operating/kubernetes.md.
name: electrode

# The result of `nix build .#oci-image`.
x-image: &image electrode:0.7.0

x-replica: &replica
  image: *image
  restart: unless-stopped
  stop_grace_period: 30s
  # The store's own limit follows from this one.
  mem_limit: 1g
  depends_on:
    init:
      condition: service_completed_successfully
  # Commands under `docker compose exec` use it too, and find the group key beside it.
  environment:
    ELECTRODE_CONFIG: /etc/electrode/config.txt

x-health: &health
  interval: 5s
  start_period: 1m

services:
  # Writes the configuration, the group key and a Redis user at the first start, and keeps them afterwards.
  init:
    image: *image
    command: init replica-0:51510 replica-1:51510 replica-2:51510
    working_dir: /etc/electrode
    volumes: ["group:/etc/electrode"]
  replica-0:
    <<: *replica
    command: replica --index 0 --accelerate none --state-dir /var/lib/electrode/state --resp [::]:6379 --resp-users /etc/electrode/resp-users
    healthcheck:
      <<: *health
      test: [CMD, electrode, wait-normal, --index, "0", --timeout, "3"]
    ports: ["127.0.0.1:6379:6379"]
    volumes: ["replica-0:/var/lib/electrode", "group:/etc/electrode:ro"]
  replica-1:
    <<: *replica
    command: replica --index 1 --accelerate none --state-dir /var/lib/electrode/state --resp [::]:6379 --resp-users /etc/electrode/resp-users
    healthcheck:
      <<: *health
      test: [CMD, electrode, wait-normal, --index, "1", --timeout, "3"]
    ports: ["127.0.0.1:6380:6379"]
    volumes: ["replica-1:/var/lib/electrode", "group:/etc/electrode:ro"]
  replica-2:
    <<: *replica
    command: replica --index 2 --accelerate none --state-dir /var/lib/electrode/state --resp [::]:6379 --resp-users /etc/electrode/resp-users
    healthcheck:
      <<: *health
      test: [CMD, electrode, wait-normal, --index, "2", --timeout, "3"]
    ports: ["127.0.0.1:6381:6379"]
    volumes: ["replica-2:/var/lib/electrode", "group:/etc/electrode:ro"]

volumes:
  group:
  replica-0:
  replica-1:
  replica-2:
