# A complete installation: Temporal on PostgreSQL, its Web UI, and the worker of this project.
#
#   sh deploy/compose/create-env.sh ~/.kube/admin-cluster    # writes .env (.env.example) and credentials/
#   docker compose up --build --detach || docker compose logs setup files temporal-schema temporal-namespace
#
# Every process of a Linux host reaches the containers' addresses. So Temporal and its Web UI listen only on the loopback
# of their containers, each behind Caddy. gRPC (127.0.0.1:7233) and the HTTP API (https://127.0.0.1:7243) require the
# client certificate, and the Web UI (http://127.0.0.1:8080) requires a password. The first command says how to connect.
#
# The layout is that of Temporal's own files (temporalio/samples-server, compose/docker-compose-postgres.yml). The
# server and its tools have the release that `make demo` runs.
name: replace-etcd

# Only the worker builds this image: Docker can refuse builds that write one tag at the same time. No registry has it.
x-image: &image
  image: replace-etcd:0.11.0
  pull_policy: never

# The owner of the kubeconfig and of the credentials. Temporal's images have the user 1000, and whoever has that ID on
# the host could read their variables and files in /proc.
x-user: &user ${WORKER_USER:-10001:10001}

# Compose gives every container the proxies of ~/.docker/config.json. Temporal's programs reach only each other.
x-no-proxy: &no-proxy {NO_PROXY: "*", no_proxy: "*"}

# Under SELinux, a confined container cannot read the host's files, and relabelling would change the user's own files.
x-reads-host-files: &reads-host-files ["label=disable", "no-new-privileges:true"]

services:
  # Copies the scripts, the configuration, the credentials and Caddy into a volume, then exits.
  setup:
    image: caddy:2.11.9
    user: "0:0"
    security_opt: *reads-host-files
    network_mode: none
    environment:
      WORKER_USER: *user
      API_USER: &api-user ${API_USER:-10001:10001}
    volumes:
      - ./deploy/compose:/originals:ro
      - type: bind
        source: ./credentials
        target: /credentials
        read_only: true
        bind: {create_host_path: false}
      - setup:/setup
    entrypoint: ["/bin/sh", "/originals/fill-volume.sh", "/credentials", "/setup"]

  postgresql:
    image: postgres:16.16
    restart: unless-stopped
    environment:
      POSTGRES_USER: temporal
      POSTGRES_PASSWORD: ${TEMPORAL_DATABASE_PASSWORD:?run deploy/compose/create-env.sh}
    networks: [database, audit]
    volumes:
      - postgresql:/var/lib/postgresql/data
    # Over TCP: the server that initialises an empty volume answers on its socket, and is stopped afterwards.
    healthcheck:
      test: ["CMD", "pg_isready", "--host", "127.0.0.1", "--username", "temporal"]
      interval: 2s
      timeout: 5s
      retries: 60

  # Creates the databases and brings their schema up to date, then exits.
  temporal-schema:
    image: temporalio/admin-tools:1.32.4
    depends_on:
      setup: {condition: service_completed_successfully}
      postgresql: {condition: service_healthy}
    user: *user
    environment: &database
      <<: *no-proxy
      DB: postgres12
      DB_PORT: "5432"
      POSTGRES_SEEDS: postgresql
      POSTGRES_USER: temporal
      POSTGRES_PWD: ${TEMPORAL_DATABASE_PASSWORD:?run deploy/compose/create-env.sh}
    networks: [database]
    volumes:
      - setup:/setup:ro
    entrypoint: ["/bin/sh", "/setup/create-schema.sh"]

  temporal:
    image: temporalio/server:1.32.4
    restart: unless-stopped
    depends_on:
      temporal-schema: {condition: service_completed_successfully}
    user: *user
    environment:
      <<: *database
      USER: temporal  # the server exits if neither this variable nor /etc/passwd has a name for its user
      BIND_ON_IP: 127.0.0.1  # for all of Temporal's services and their membership ports
      FRONTEND_GRPC_PORT: "17233"
      FRONTEND_HTTP_PORT: "17243"
      DYNAMIC_CONFIG_FILE_PATH: /setup/dynamic-config.yaml
    networks: [database, temporal]
    ports:
      - "127.0.0.1:7233:7233"
      - "127.0.0.1:7243:7243"
    volumes:
      - setup:/setup:ro
    entrypoint: ["/bin/sh", "/setup/behind-proxy.sh", "/setup/temporal.caddyfile", "/etc/temporal/entrypoint.sh"]
    healthcheck:
      test: ["CMD-SHELL", "nc -z 127.0.0.1 17233 && nc -z 127.0.0.1 7233"]
      interval: 2s
      timeout: 3s
      retries: 60
      start_period: 10s

  # Creates the namespace and the search attributes, then exits.
  temporal-namespace:
    image: temporalio/admin-tools:1.32.4
    depends_on:
      temporal: {condition: service_healthy}
    user: *user
    environment:
      <<: *no-proxy
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_TLS_SERVER_CA_CERT_PATH: /setup/credentials/ca.crt
      TEMPORAL_TLS_CLIENT_CERT_PATH: /setup/credentials/client.crt
      TEMPORAL_TLS_CLIENT_KEY_PATH: /setup/credentials/client.key
      TEMPORAL_NAMESPACE: ${TEMPORAL_NAMESPACE:-default}
      RETENTION: ${TEMPORAL_RETENTION:-30d}
    networks: [temporal]
    volumes:
      - setup:/setup:ro
    entrypoint: ["/bin/sh", "/setup/create-namespace.sh"]

  temporal-ui:
    image: temporalio/ui:2.54.1
    restart: unless-stopped
    depends_on:
      temporal: {condition: service_healthy}
    user: *user
    environment:
      <<: *no-proxy
      WEB_UI_PASSWORD: ${WEB_UI_PASSWORD:?run deploy/compose/create-env.sh}
      TEMPORAL_UI_PORT: "18080"
      TEMPORAL_CORS_ORIGINS: http://127.0.0.1:8080  # by default localhost, where another user could listen on IPv6
      TEMPORAL_ADDRESS: temporal:7233
      TEMPORAL_TLS_CA: /setup/credentials/ca.crt
      TEMPORAL_TLS_CERT: /setup/credentials/client.crt
      TEMPORAL_TLS_KEY: /setup/credentials/client.key
      TEMPORAL_TLS_SERVER_NAME: temporal
      TEMPORAL_TLS_ENABLE_HOST_VERIFICATION: "true"
      TEMPORAL_DEFAULT_NAMESPACE: ${TEMPORAL_NAMESPACE:-default}
      TEMPORAL_DISABLE_NEWS_FETCH: "true"  # by default, the browser asks an outside host for news
    networks: [temporal]
    ports:
      - "127.0.0.1:8080:8080"
    volumes:
      - setup:/setup:ro
    entrypoint: ["/bin/sh", "/setup/start-web-ui.sh"]

  # Two jobs create the audit's database, roles and tables (docs/team/audit.md). The worker does not wait for them: a
  # replacement continues without the audit, and its events are delivered later.
  audit-database:
    image: postgres:16.16
    depends_on:
      setup: {condition: service_completed_successfully}
      postgresql: {condition: service_healthy}
    environment:
      PGHOST: postgresql
      PGUSER: temporal
      PGPASSWORD: ${TEMPORAL_DATABASE_PASSWORD:?run deploy/compose/create-env.sh}
      AUDIT_OWNER_PASSWORD: ${AUDIT_OWNER_PASSWORD:?run deploy/compose/create-env.sh}
      AUDIT_WORKER_PASSWORD: ${AUDIT_WORKER_PASSWORD:?run deploy/compose/create-env.sh}
      AUDIT_API_PASSWORD: ${AUDIT_API_PASSWORD:?run deploy/compose/create-env.sh}
    networks: [audit]
    volumes:
      - setup:/setup:ro
    tmpfs: [/var/lib/postgresql/data]
    entrypoint: ["/bin/sh", "/setup/create-audit.sh"]

  audit-schema:
    <<: *image
    depends_on:
      audit-database: {condition: service_completed_successfully}
    user: *user
    environment:
      REPLACE_ETCD_AUDIT: postgresql://replace_etcd_owner@postgresql/replace_etcd_audit
      PGPASSWORD: ${AUDIT_OWNER_PASSWORD:?run deploy/compose/create-env.sh}
    networks: [audit]
    command: ["python", "-m", "replace_etcd.cli", "audit", "migrate", "--worker", "replace_etcd_worker", "--api", "replace_etcd_api"]

  # Checks that the kubeconfig and the key file are readable, then exits.
  files:
    <<: *image
    depends_on:
      setup: {condition: service_completed_successfully}
    user: *user
    cap_drop: [ALL]
    security_opt: *reads-host-files
    network_mode: none
    volumes:
      - &kubeconfig
        type: bind
        # An exported variable overrides .env, and many shells export KUBECONFIG. That name is only the fallback.
        source: ${WORKER_KUBECONFIG:-${KUBECONFIG:-/dev/null}}
        target: /kubeconfig
        read_only: true
        bind: {create_host_path: false}
      - &encryption-keys
        type: bind
        source: ${ENCRYPTION_KEYS:-/dev/null}
        target: /encryption-keys
        read_only: true
        bind: {create_host_path: false}
      - setup:/setup:ro
    entrypoint:
      - /bin/sh
      - /setup/check-files.sh
      - kubeconfig
      - /kubeconfig
      - ${WORKER_KUBECONFIG:-${KUBECONFIG:-variable WORKER_KUBECONFIG}}
      - file of keys
      - /encryption-keys
      - ${ENCRYPTION_KEYS:-}

  worker:
    <<: *image
    build: .
    restart: unless-stopped
    depends_on:
      files: {condition: service_completed_successfully}
      temporal-namespace: {condition: service_completed_successfully}
    user: *user
    # The later file wins. A value under `environment` would override both files, so there is none.
    env_file:
      - path: deploy/compose/worker-defaults.env
      - path: worker.env
        required: false
    networks: [temporal, audit, admin-cluster]
    volumes:
      - *kubeconfig
      - *encryption-keys
      - setup:/setup:ro
      - snapshots:/snapshots  # one snapshot before each removal; they are never deleted automatically
    read_only: true
    tmpfs: [/tmp]  # the Kubernetes client writes the certificates of a kubeconfig to files
    cap_drop: [ALL]
    security_opt: *reads-host-files
    stop_grace_period: 30s

  # The HTTP API (docs/team/api.md): docker compose --profile api up, http://127.0.0.1:8081. Put a TLS proxy in front of
  # it before you expose it to other machines.
  api:
    <<: *image
    profiles: [api]
    restart: unless-stopped
    depends_on:
      temporal-namespace: {condition: service_completed_successfully}
    user: *api-user  # a file of tokens is readable by its owner only
    command: ["python", "-m", "replace_etcd.cli", "api"]
    env_file:
      - path: deploy/compose/api-defaults.env
      - path: api.env
        required: false
    networks: [temporal, audit]
    ports:
      - "127.0.0.1:8081:8080"
    # Mount the folder, so that the API notices when an editor replaces the file. Add tokens with
    # replace-etcd api token NAME --role read --file tokens/tokens
    volumes:
      - type: bind
        source: ${API_TOKENS:-./tokens}
        target: /tokens
        read_only: true
      - *encryption-keys
      - setup:/setup:ro
    read_only: true
    cap_drop: [ALL]
    security_opt: *reads-host-files
    stop_grace_period: 30s

networks:
  database: {internal: true}
  audit: {internal: true}
  temporal: {}
  admin-cluster: {}

volumes:
  postgresql: {}
  setup: {}
  snapshots: {}
