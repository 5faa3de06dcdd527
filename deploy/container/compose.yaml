# A trial: two centres of three nodes, and the portal. See docs/operate/containers.md.
# With COMPOSE_PROFILES=witness from the first start on, the cluster has a witness in automatic mode.
# All keys are in one volume, so this is not for production.
x-container: &container
  image: ${TIDEMARK_IMAGE:-tidemark}
  volumes: ["cluster:/var/lib/tidemark"]
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: [no-new-privileges]

x-service: &service
  <<: *container
  depends_on:
    init: {condition: service_completed_successfully}
  # Unlike on-failure, this also starts the containers again after a reboot.
  restart: unless-stopped
  stop_grace_period: 45s

services:
  # Creates the cluster at the first start.
  init:
    <<: *container
    environment:
      PROFILES: ${COMPOSE_PROFILES:-}
    entrypoint: [/bin/sh, -ec]
    command:
      - |
        [ ! -e cluster ] || exit 0
        rm -rf new
        case $$PROFILES in *witness*) set -- --witness automatic --witness-address witness:7446 ;; esac
        tidemark init --dir new --always-open --server-name login.example.net \
            --host east-1,east-2,east-3,west-1,west-2,west-3 --port 7443 --health --metrics \
            --operators alice,bob,carol --scripts drill "$$@"
        tidemark portal --config new/portal.toml --init new/profile.toml
        # A published port's connections come from a private address of the container network.
        sed -i 's/127.0.0.1:8400/0.0.0.0:8400/' new/portal.toml
        echo 'trusted_proxies = ["10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16"]' >> new/portal.toml
        mv new cluster

  east-1:
    <<: *service
    command: [serve, --config, cluster/nodes/1/node.toml]
  east-2:
    <<: *service
    command: [serve, --config, cluster/nodes/2/node.toml]
  east-3:
    <<: *service
    command: [serve, --config, cluster/nodes/3/node.toml]
  west-1:
    <<: *service
    command: [serve, --config, cluster/nodes/4/node.toml]
  west-2:
    <<: *service
    command: [serve, --config, cluster/nodes/5/node.toml]
  west-3:
    <<: *service
    command: [serve, --config, cluster/nodes/6/node.toml]

  witness:
    <<: *service
    profiles: [witness]
    command: [witness, serve, --config, cluster/witness/witness.toml]

  portal:
    <<: *service
    command: [portal, --config, cluster/portal.toml]
    ports: ["127.0.0.1:8400:8400"]

  # docker compose run --rm cli status
  cli:
    <<: *container
    profiles: [cli]
    environment:
      TIDEMARK_PROFILE: cluster/profile.toml
    command: [status]

volumes:
  cluster:
