# An image with the Debian package. Its build context is the directory that holds the package:
#   bin/package.sh
#   docker build -f config/docker/Dockerfile -t tarn:0.5.0 target/dist

# Its C library must be at least as new as that of the machine that built the package.
ARG BASE=debian:trixie-slim
FROM ${BASE}
ARG VERSION=0.5.0

# The user is created first, so that it has the fixed ID that volumes and Kubernetes need.
# Another user, such as one that OpenShift assigns, must be able to enter the two directories.
RUN --mount=type=bind,target=/packages \
    groupadd --gid 10001 tarn && \
    useradd --uid 10001 --gid tarn --home-dir /var/lib/tarn --shell /usr/sbin/nologin tarn && \
    apt-get update && \
    apt-get install -y --no-install-recommends ca-certificates libgssapi-krb5-2 \
        "/packages/tarn_${VERSION}_$(dpkg --print-architecture).deb" && \
    chmod o+x /etc/tarn /var/lib/tarn && \
    rm -rf /var/lib/apt/lists/*

USER 10001:10001
WORKDIR /var/lib/tarn
VOLUME /var/lib/tarn
EXPOSE 9094
ENTRYPOINT ["tarn"]
CMD ["server"]
