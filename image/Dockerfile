# Builds the container image for this host's architecture. In the root of the checkout, run:
#
#     docker build -f image/Dockerfile -t pg-witness:0.10.0 .
#
# Releases use image/container instead, which is reproducible and links musl.

FROM docker.io/library/rust:1.100-slim-bookworm AS build
WORKDIR /source
COPY . .
# With --target, the flag does not apply to procedural macros, which cannot be static.
RUN RUSTFLAGS=-Ctarget-feature=+crt-static cargo build --release --locked --target host-tuple
WORKDIR /image
RUN cp /source/target/*/release/pg-witness . \
    && install -D -m 644 -t etc/ssl/certs /etc/ssl/certs/ca-certificates.crt \
    && install -D -m 644 -t usr/share/licenses/pg-witness /source/LICENSE \
    && install -d -o 65532 -g 65532 -m 700 var/lib/pg-witness \
    && mkdir usr/bin && ln -s /pg-witness usr/bin/ \
    && echo 'hosts: files dns' >etc/nsswitch.conf

FROM scratch
COPY --from=build /image /
USER 65532:65532
WORKDIR /var/lib/pg-witness
VOLUME /var/lib/pg-witness
ENV PG_WITNESS_DEMO=off
STOPSIGNAL SIGTERM
HEALTHCHECK --interval=10s --timeout=5s --start-period=30s --retries=3 CMD ["/pg-witness", "alive"]
ENTRYPOINT ["/pg-witness"]
CMD ["run"]
