# An image with all Kubus binaries. `build.sh` or `kubus up --in-docker` prepares the build context.
ARG BASE=debian:stable-slim
FROM ${BASE}
# A base that is not Debian must bring Docker, btrfs-progs, nftables, iproute2 and restic, and pass an empty list.
ARG PACKAGES="btrfs-progs ca-certificates docker.io docker-cli iproute2 kmod mount nftables nfs-common restic tzdata xz-utils"
RUN [ -z "$PACKAGES" ] || { apt-get update && apt-get install --yes --no-install-recommends $PACKAGES && rm -r /var/lib/apt/lists/*; }
COPY programs/ /usr/local/bin/
# Fails if the base has an older C library than the binary needs.
RUN kubus --version
COPY entrypoint.sh docker.sh /usr/local/bin/
ENTRYPOINT ["/bin/sh", "/usr/local/bin/entrypoint.sh"]
