# Three nodes, three PostgreSQL servers and a proxy on one machine, with TLS. docs/containers.md has the commands.
name: regent

x-common: &common
  image: localhost/regent
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  restart: unless-stopped
  tmpfs: ["/tmp:mode=1777", "/run/regent:mode=1777"]

x-node: &node
  <<: *common
  depends_on: &files
    distribute: { condition: service_completed_successfully }
  command: [regentd, --config, /etc/regent/node.toml]

x-database: &database
  <<: *common
  shm_size: 1gb
  # For a switchover and a shutdown checkpoint. The default of 10 s could end in SIGKILL.
  stop_grace_period: 2m
  depends_on: [node-1, node-2, node-3]
  environment:
    PGHOST: /var/lib/regent/postgres.socket

services:
  admin:
    <<: *common
    profiles: [admin]
    restart: "no"
    working_dir: /var/lib/regent
    entrypoint: [sh, -c, 'if [ -f admin.env ]; then . ./admin.env; fi; exec "$$@"', sh]
    command: [regent, status]
    volumes:
      - config:/var/lib/regent
      - ./cluster.toml:/etc/regent/cluster.toml:ro
  # Each container sees only its own part of the output of `regent init`. Podman cannot mount a part of a volume.
  distribute:
    <<: *common
    restart: "no"
    user: "0"
    cap_add: [CHOWN, DAC_OVERRIDE, FOWNER]
    command: [sh, -ec, 'cd /hosts; for host in *; do cp -aT "/var/lib/regent/hosts/$$host/etc" "$$host"; done']
    volumes:
      - config:/var/lib/regent:ro
      - node-1-etc:/hosts/node-1
      - node-2-etc:/hosts/node-2
      - node-3-etc:/hosts/node-3
      - db-a-etc:/hosts/db-a
      - db-b-etc:/hosts/db-b
      - db-c-etc:/hosts/db-c
      - proxy-a-etc:/hosts/proxy-a
  node-1:
    <<: *node
    volumes:
      - node-1:/var/lib/regent
      - node-1-etc:/etc/regent:ro
  node-2:
    <<: *node
    volumes:
      - node-2:/var/lib/regent
      - node-2-etc:/etc/regent:ro
  node-3:
    <<: *node
    volumes:
      - node-3:/var/lib/regent
      - node-3-etc:/etc/regent:ro
  db-a:
    <<: *database
    volumes:
      - db-a:/var/lib/regent
      - db-a-etc:/etc/regent:ro
  db-b:
    <<: *database
    volumes:
      - db-b:/var/lib/regent
      - db-b-etc:/etc/regent:ro
  db-c:
    <<: *database
    volumes:
      - db-c:/var/lib/regent
      - db-c-etc:/etc/regent:ro
  proxy-a:
    <<: *common
    depends_on: *files
    command: [regent-proxy, --config, /etc/regent/proxy.toml]
    stop_grace_period: 35s
    ports: ["127.0.0.1:6432:6432"]
    volumes:
      - proxy-a:/var/lib/regent
      - proxy-a-etc:/etc/regent:ro

volumes:
  config:
  node-1:
  node-2:
  node-3:
  db-a:
  db-b:
  db-c:
  proxy-a:
  node-1-etc:
  node-2-etc:
  node-3-etc:
  db-a-etc:
  db-b-etc:
  db-c-etc:
  proxy-a-etc:
