# A Kafka source and a Tarn destination, for trying a failover. Build the image first (Dockerfile).
#   docker compose up -d
#   docker compose exec kafka /opt/kafka/bin/kafka-topics.sh --bootstrap-server kafka:9092 --create --topic orders
#   docker compose exec tarn tarn mirror create prod --source kafka:9092
#   docker compose exec tarn tarn mirror add prod orders
#   docker compose kill kafka
#   docker compose exec tarn tarn mirror failover prod --all
services:
  kafka:
    image: apache/kafka:4.3.1
    environment:
      KAFKA_NODE_ID: "1"
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_LISTENERS: PLAINTEXT://:9092,CONTROLLER://localhost:9093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@localhost:9093
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_REPLICATION_FACTOR: "1"
      KAFKA_TRANSACTION_STATE_LOG_MIN_ISR: "1"

  tarn:
    image: tarn:0.5.0
    # The image is local. A public one of the same name would not be this project's.
    pull_policy: never
    environment:
      # Other containers connect to tarn:19094, and programs on the host to localhost:9094.
      KAFKA_ADVERTISED_LISTENERS: INTERNAL://tarn:19094,HOST://localhost:9094
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: INTERNAL:PLAINTEXT,HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_AUTO_CREATE_TOPICS_ENABLE: "false"
      TARN_BOOTSTRAP_SERVER: localhost:9094
    ports:
      - 127.0.0.1:9094:9094
    volumes:
      - tarn-data:/var/lib/tarn
    mem_limit: 1g
    stop_grace_period: 45s

volumes:
  tarn-data:
