# An image with all Kubus binaries. `build.sh` prepares the build context.
ARG BASE=debian:stable-slim
FROM ${BASE}
# A base that is not Debian must bring Docker, nftables and iproute2, and pass an empty list.
ARG PACKAGES="ca-certificates docker.io docker-cli iproute2 nftables nfs-common tzdata"
RUN [ -z "$PACKAGES" ] || { apt-get update && apt-get install --yes --no-install-recommends $PACKAGES && rm -r /var/lib/apt/lists/*; }
COPY programs/ /usr/local/bin/
COPY entrypoint.sh docker.sh /usr/local/bin/
ENTRYPOINT ["/bin/sh", "/usr/local/bin/entrypoint.sh"]
