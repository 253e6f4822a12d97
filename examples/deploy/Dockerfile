# Runs a node in a container. Build it from the repository root:
#
#   docker build --file examples/deploy/Dockerfile --tag mycnet .
#
# Deno is installed from npm like the other dependencies, so the build needs only one registry.
# The image runs the sources rather than a compiled executable, so that custom plugins
# mounted next to the configuration can resolve their imports.

FROM node:22-bookworm-slim AS build
RUN npm install --global deno@2.9.6 \
  && cp "$(deno eval 'console.log(Deno.execPath())')" /usr/local/bin/deno-program
WORKDIR /app
COPY deno.json deno.lock package.json cli.ts mod.ts plugin.ts service.ts simulation.ts testing.ts ./
COPY protocols/ protocols/
COPY client/ client/
COPY core/ core/
COPY plugins/ plugins/
COPY cli/ cli/
COPY simulator/ simulator/
ENV DENO_DIR=/deno-dir
RUN deno cache --frozen mod.ts plugins/catalog/mod.ts

FROM debian:bookworm-slim
RUN useradd --system --uid 10001 --home-dir /var/lib/mycnet --create-home mycnet
# For `docker exec`, which does not use the entry point.
RUN printf '#!/bin/sh\nexec %s "$@"\n' \
    "deno run --cached-only --allow-net --allow-read --allow-write --allow-env --allow-sys /app/mod.ts" \
    > /usr/local/bin/mycnet \
  && chmod 755 /usr/local/bin/mycnet
COPY --from=build /usr/local/bin/deno-program /usr/local/bin/deno
COPY --from=build /app /app
COPY --from=build --chown=mycnet:mycnet /deno-dir /deno-dir
ENV DENO_DIR=/deno-dir DENO_NO_UPDATE_CHECK=1 MYCNET_CONFIG=/var/lib/mycnet/mycnet.json
# Enable these for `docker run --memory 512m`. `mycnet manifest` sets them for its own limit.
#ENV DENO_V8_FLAGS=--max-old-space-size=512,--max-semi-space-size=8,--heap-growing-percent=30
#ENV MALLOC_ARENA_MAX=1 MALLOC_MMAP_THRESHOLD_=131072
USER mycnet
WORKDIR /var/lib/mycnet
# Configuration, keys and persistent state: the directory that `mycnet init` populates.
VOLUME /var/lib/mycnet
# Node links (7000) and gossip (7946). The admin API listens only on the container's loopback.
EXPOSE 7000 7946/tcp 7946/udp
HEALTHCHECK --interval=15s --timeout=5s --start-period=20s --retries=3 \
  CMD ["deno", "eval", "Deno.env.set('NO_PROXY', '127.0.0.1'); Deno.exit((await fetch('http://127.0.0.1:7080/livez')).ok ? 0 : 1)"]
STOPSIGNAL SIGTERM
ENTRYPOINT ["deno", "run", "--cached-only", "--allow-net", "--allow-read", "--allow-write", "--allow-env", "--allow-sys", "/app/mod.ts"]
CMD ["node"]
