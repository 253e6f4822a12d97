/** A real Docker engine with Compose, and base images that are made without a registry. */
import { waitFor } from "../wait.ts";
import { paths } from "./programs.ts";
import type { Sandbox } from "./sandbox.ts";

/** Starts dockerd, which ends with the sandbox. */
export async function startDocker(sandbox: Sandbox): Promise<void> {
  await sandbox.run(`mkdir -p .docker/cli-plugins && ln -s ${paths.compose} .docker/cli-plugins/`);
  await sandbox.startDaemon("dockerd", ["--storage-driver=overlay2", "--oom-score-adjust=0"]);
  const info = () => sandbox.run("docker info || { tail /var/log/dockerd.log; false; }");
  await waitFor("dockerd to answer", info);
}

/** What stands in for the npm registry during a build. */
export interface PackageCaches {
  /** A folder with the caches `npm` and `deno`. */
  readonly folder: string;
  /** The URL of the registry that filled them, by which both are laid out. */
  readonly registry: string;
}

/**
 * Makes stand-ins for `debian:bookworm-slim`, `node:22-bookworm` and `node:22-bookworm-slim`, and
 * for the image `pause:1` that holds a pod's namespaces. Only the slim Node image has Deno's cache.
 */
export async function makeBaseImages(sandbox: Sandbox, caches: PackageCaches): Promise<void> {
  const context = `${sandbox.home}/base`;
  await sandbox.run(`
    docker import --change 'ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin' \\
      ${paths.debian} debian:bookworm-slim
    mkdir -p base/node/{bin,lib}
    cp -a ${caches.folder}/{npm,deno} ${paths.tini} base
    cp -a ${paths.node}/bin/{node,npm,npx} base/node/bin
    cp -a ${paths.node}/lib/node_modules base/node/lib
    ldd ${paths.node}/bin/node | grep -o '${paths.node}[^ ]*' | xargs cp -L -t base/node/lib`);
  await Deno.writeTextFile(
    `${context}/Dockerfile`,
    `FROM debian:bookworm-slim AS pause
COPY tini-static /
USER 65535
ENTRYPOINT ["/tini-static", "--", "sleep", "infinity"]

FROM debian:bookworm-slim AS node
COPY node /usr/local
COPY npm /npm-cache
ENV NPM_CONFIG_OFFLINE=true NPM_CONFIG_AUDIT=false NPM_CONFIG_REGISTRY=${caches.registry} \\
  NPM_CONFIG_CACHE=/npm-cache DENO_NO_UPDATE_CHECK=1

FROM node AS slim
COPY deno /deno-dir
`,
  );
  await sandbox.run(
    `export DOCKER_BUILDKIT=1
    docker build --target pause --tag pause:1 .
    docker build --target node --tag node:22-bookworm .
    docker build --target slim --tag node:22-bookworm-slim .`,
    context,
  );
}
