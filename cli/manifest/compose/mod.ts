/**
 * The Compose file.
 *
 * Compose interpolates `$` in every value. None occurs here, and the checks of `--image` and
 * `--name` admit none.
 */
import { MycnetError } from "../../../core/mod.ts";
import { memoryEnvironment } from "../../memory_flags.ts";
import { stopSecondsOf } from "../drain.ts";
import { type Gateway, pluginConfig } from "../gateway.ts";
import { manifestOptions, type ManifestRequest, memoryOf, type Target } from "../target.ts";

/** The services of the sclerotia. Each is also a host name and a node id. */
const sclerotia: readonly string[] = ["sclerotia-0", "sclerotia-1", "sclerotia-2"];

/** The ports that every node listens on. */
const ports = { links: 7000, gossip: 7946, probes: 7070 } as const;

/**
 * Where volumes are mounted. A new volume gets the owner of the image's folder, so the Dockerfile
 * of `mycnet new` creates each of them.
 */
const folders = {
  // The image's VOLUME: without a mount here, each container would leave an anonymous volume.
  state: "/app/.mycnet",
  config: "/etc/mycnet",
  ca: "/var/lib/mycnet-ca",
  join: "/var/lib/mycnet-join",
} as const;

const ownOptions: readonly string[] = ["image", "name", "workers", "memory", "config"];
/** The user of the images that mycnet's Dockerfiles build. */
const userId = 10001;
const confined = {
  user: `${userId}:${userId}`,
  read_only: true,
  cap_drop: ["ALL"],
  security_opt: ["no-new-privileges:true"],
} as const;
const afterSetup = { setup: { condition: "service_completed_successfully" } } as const;
/** The image has no curl. */
const denoEval = ["deno", "eval", "--no-config"] as const;

/** Generates the Compose file. */
export const compose: Target = (request) => {
  check(request);
  const { name, options } = request;
  const file = {
    // Otherwise Compose takes the folder's name, so that two projects do not share volumes.
    ...options.name !== undefined && { name },
    services: {
      setup: setupService(request),
      ...Object.fromEntries(sclerotia.map((id) => [id, sclerotiumService(request, id)])),
      worker: workerService(request),
    },
    volumes: Object.fromEntries(["config", "ca", "join", ...sclerotia].map((it) => [it, {}])),
  };
  return { documents: [file], json: file };
};

function check({ options, gateway }: ManifestRequest): void {
  for (const [option, value] of Object.entries(options)) {
    if (value === undefined || value === false || ownOptions.includes(option)) continue;
    if (!Object.hasOwn(manifestOptions, option)) continue; // Such as --json.
    throw new MycnetError("usage", `--${option} is only for the target kubernetes`);
  }
  if (gateway !== undefined && Object.values<number>(ports).includes(gateway.port)) {
    const problem = `the nodes use port ${gateway.port} already; choose another, such as 8080`;
    throw new MycnetError("config_invalid", `plugins.public-gateway.bindAddress: ${problem}`);
  }
}

/** Writes the overlays to a volume, because Compose refuses inline `configs` on a read-only root. */
function setupService(request: ManifestRequest): object {
  const script = `const folder = "${folders.config}/";
if (Deno.statSync(folder).uid !== Deno.uid()) {
  console.error("The image must create these folders for user ${userId}, as the Dockerfile of mycnet new does:");
  console.error("${Object.values(folders).join(" ")}");
  Deno.exit(1);
}
for (const name of ["sclerotia", "worker"]) {
  Deno.writeTextFileSync(folder + "next", Deno.env.get(name.toUpperCase()));
  Deno.renameSync(folder + "next", folder + name + ".json");
}
`;
  const text = (it: Component) => `${JSON.stringify(overlayOf(request, it), null, 2)}\n`;
  return {
    image: request.image,
    entrypoint: denoEval,
    command: [script],
    environment: { SCLEROTIA: text("sclerotia"), WORKER: text("worker") },
    ...confined,
    network_mode: "none",
    healthcheck: { disable: true },
    volumes: [`config:${folders.config}`],
    tmpfs: [privateTmpfs(folders.state)],
  };
}

function sclerotiumService(request: ManifestRequest, id: string): object {
  const { gateway } = request;
  return {
    ...nodeService(request, "sclerotia"),
    hostname: id,
    depends_on: afterSetup,
    // A host port can be published by only one container.
    ...gateway !== undefined && id === sclerotia[0] && { ports: [published(gateway)] },
    volumes: [
      `${id}:${folders.state}`,
      `config:${folders.config}:ro`,
      `ca:${folders.ca}`,
      `join:${folders.join}`,
    ],
    tmpfs: [privateTmpfs("/tmp")],
  };
}

/** It has no `hostname`, which all replicas would share: each is named after its container's id. */
function workerService(request: ManifestRequest): object {
  // So that `down` drains the workers while the sclerotia still run.
  const started = sclerotia.map((id) => [id, { condition: "service_started" }]);
  return {
    ...nodeService(request, "worker"),
    deploy: { replicas: request.workers },
    depends_on: { ...afterSetup, ...Object.fromEntries(started) },
    volumes: [`config:${folders.config}:ro`, `join:${folders.join}:ro`],
    tmpfs: [privateTmpfs("/tmp"), privateTmpfs(folders.state)],
  };
}

function nodeService({ image, project, options }: ManifestRequest, component: Component): object {
  const { bytes } = memoryOf(options.memory);
  const isReady = `(await fetch("http://127.0.0.1:${ports.probes}/readyz")).ok`;
  return {
    image,
    command: ["node"],
    environment: {
      MYCNET_CONFIG_OVERLAY: `${folders.config}/${component}.json`,
      // The restart policy starts a node again during `mycnet rolling-restart`.
      MYCNET_SUPERVISED: "1",
      ...memoryEnvironment(bytes),
    },
    mem_limit: bytes,
    ...confined,
    // As process 1, a node would ignore SIGTERM until it has installed its handler.
    init: true,
    restart: "unless-stopped",
    stop_grace_period: `${stopSecondsOf(project)}s`,
    healthcheck: {
      test: [
        "CMD",
        ...denoEval,
        `Deno.env.set("NO_PROXY", "127.0.0.1"); Deno.exit(${isReady} ? 0 : 1)`,
      ],
      interval: "5s",
      timeout: "5s",
      retries: 3,
      start_period: "2m",
    },
  };
}

function privateTmpfs(path: string): string {
  return `${path}:mode=700,uid=${userId},gid=${userId}`;
}

/** Published ports bypass the host's firewall, so plain HTTP stays on its loopback. */
function published({ port, tls }: Gateway): string {
  return `${tls ? "" : "127.0.0.1:"}${port}:${port}`;
}

/** The two kinds of node. */
type Component = "sclerotia" | "worker";

/** The file that is applied over the project's configuration. A null deletes the project's value. */
function overlayOf({ name, project }: ManifestRequest, component: Component): object {
  const seeds = sclerotia.map((it) => `${it}:${ports.links}`);
  const node = {
    type: component === "worker" ? "rhizomorph" : "sclerotia",
    cluster: name,
    stateDir: folders.state,
    bindAddress: `0.0.0.0:${ports.links}`,
    id: null,
    advertiseAddress: null,
    ephemeral: component === "worker" || null,
  };
  const plugins = {
    "static": { seeds },
    // A worker that is forgotten too early loses nothing: it enrols again at every start.
    "volume-join": { seeds, privateDir: folders.ca, sharedDir: folders.join, forgetAfter: "1m" },
    "probes": { bindAddress: `127.0.0.1:${ports.probes}` },
    // With the project's setting, every node would bootstrap a Raft group of its own.
    ...pluginConfig(project, "raft") && { "raft": { bootstrap: null } },
  };
  return { mycnet: { node, plugins } };
}
