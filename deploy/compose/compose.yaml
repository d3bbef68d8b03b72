# Three nodes on one machine; each is both a broker and a controller. README.md in this folder explains how to use it.
# Works with docker compose v2 and with docker-compose 1.29. Change the ports, hostname and image in .env.

x-node: &node
  image: ${OTTLA_IMAGE}
  restart: unless-stopped
  # Before a node stops, it hands its partitions and the quorum over to other nodes.
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  ulimits:
    # Each connection and each log that is being written needs an open file: see docs/sizing.md.
    nofile: {soft: "${OTTLA_OPEN_FILES}", hard: "${OTTLA_OPEN_FILES}"}
  healthcheck:
    # Each check starts a process in the container. If it ran too often, it would need more CPU than the node.
    test: [CMD, /ottla, cluster, await, --local, --quiet, --timeout, 2s]
    interval: 10s
    timeout: 5s
    retries: 3
    start_period: 60s

x-environment: &environment
  OTTLA_PROCESS_ROLES: broker,controller
  OTTLA_CONTROLLER_QUORUM_VOTERS: 1@ottla-1:9093,2@ottla-2:9093,3@ottla-3:9093
  OTTLA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  # Brokers and other containers use INSIDE; the published ports map to OUTSIDE. Clients get the addresses of the
  # listener that they connected to.
  OTTLA_LISTENERS: INSIDE://:19092,OUTSIDE://:9092,CONTROLLER://:9093
  OTTLA_LISTENER_SECURITY_PROTOCOL_MAP: INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT
  OTTLA_INTER_BROKER_LISTENER_NAME: INSIDE
  # The nodes identify each other with this secret. The first node creates the file, and all nodes read it.
  OTTLA_CLUSTER_SECRET_FILE: /run/ottla/cluster-secret
  OTTLA_DEFAULT_REPLICATION_FACTOR: 3
  OTTLA_MIN_INSYNC_REPLICAS: 2
  OTTLA_OFFSETS_TOPIC_REPLICATION_FACTOR: 3
  OTTLA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: 3
  OTTLA_TRANSACTION_STATE_LOG_MIN_ISR: 2

services:
  ottla-1:
    <<: *node
    # All nodes use the same image, so only one of them builds it.
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
    hostname: ottla-1
    environment:
      <<: *environment
      OTTLA_NODE_ID: 1
      OTTLA_BROKER_RACK: rack-1
      OTTLA_ADVERTISED_LISTENERS: INSIDE://ottla-1:19092,OUTSIDE://${OTTLA_HOST}:${KAFKA_PORT_1},CONTROLLER://ottla-1:9093
    ports:
      - "${OTTLA_BIND}:${KAFKA_PORT_1}:9092"
      - "${OTTLA_BIND}:${GRPC_PORT_1}:9093"
      - "${OTTLA_BIND}:${HTTP_PORT_1}:9644"
      - "${OTTLA_BIND}:${REGISTRY_PORT_1}:8081"
      - "${OTTLA_BIND}:${REST_PORT_1}:8082"
    volumes: ["data-1:/var/lib/ottla", "cluster:/run/ottla"]

  ottla-2:
    <<: *node
    hostname: ottla-2
    environment:
      <<: *environment
      OTTLA_NODE_ID: 2
      OTTLA_BROKER_RACK: rack-2
      OTTLA_ADVERTISED_LISTENERS: INSIDE://ottla-2:19092,OUTSIDE://${OTTLA_HOST}:${KAFKA_PORT_2},CONTROLLER://ottla-2:9093
    ports:
      - "${OTTLA_BIND}:${KAFKA_PORT_2}:9092"
      - "${OTTLA_BIND}:${GRPC_PORT_2}:9093"
      - "${OTTLA_BIND}:${HTTP_PORT_2}:9644"
      - "${OTTLA_BIND}:${REGISTRY_PORT_2}:8081"
      - "${OTTLA_BIND}:${REST_PORT_2}:8082"
    volumes: ["data-2:/var/lib/ottla", "cluster:/run/ottla"]

  ottla-3:
    <<: *node
    hostname: ottla-3
    environment:
      <<: *environment
      OTTLA_NODE_ID: 3
      OTTLA_BROKER_RACK: rack-3
      OTTLA_ADVERTISED_LISTENERS: INSIDE://ottla-3:19092,OUTSIDE://${OTTLA_HOST}:${KAFKA_PORT_3},CONTROLLER://ottla-3:9093
    ports:
      - "${OTTLA_BIND}:${KAFKA_PORT_3}:9092"
      - "${OTTLA_BIND}:${GRPC_PORT_3}:9093"
      - "${OTTLA_BIND}:${HTTP_PORT_3}:9644"
      - "${OTTLA_BIND}:${REGISTRY_PORT_3}:8081"
      - "${OTTLA_BIND}:${REST_PORT_3}:8082"
    volumes: ["data-3:/var/lib/ottla", "cluster:/run/ottla"]

  prometheus:
    image: prom/prometheus:v3.5.0
    profiles: [monitoring]
    restart: unless-stopped
    command: [--config.file=/etc/prometheus/prometheus.yaml, --storage.tsdb.retention.time=15d]
    ports: ["${OTTLA_BIND}:${PROMETHEUS_PORT}:9090"]
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus:/prometheus

  grafana:
    image: grafana/grafana:12.1.0
    profiles: [monitoring]
    restart: unless-stopped
    environment:
      # This is your own machine: anybody who can reach the port may see the dashboards.
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /var/lib/grafana/dashboards/cluster.json
    ports: ["${OTTLA_BIND}:${GRAFANA_PORT}:3000"]
    volumes:
      - ../grafana/provisioning:/etc/grafana/provisioning:ro
      - ../grafana/dashboards:/var/lib/grafana/dashboards:ro
      - grafana:/var/lib/grafana

volumes:
  cluster: {}
  data-1: {}
  data-2: {}
  data-3: {}
  prometheus: {}
  grafana: {}
