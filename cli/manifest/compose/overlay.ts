/** The configuration overlay that the containers apply over the project's own. */
import { pluginConfig } from "../gateway.ts";
import type { ManifestRequest } from "../target.ts";

/** The two kinds of node. */
export type Component = "sclerotia" | "worker";

/** The services of the sclerotia. Each is also a host name and a node id. */
export const sclerotia: readonly string[] = ["sclerotia-0", "sclerotia-1", "sclerotia-2"];

/** The ports that every node listens on. */
export const ports = { links: 7000, gossip: 7946, probes: 7070 } as const;

/**
 * Where volumes are mounted. A new volume gets the owner of the image's folder, so the Dockerfile
 * of `mycnet new` creates each of them.
 */
export const folders = {
  // The image's VOLUME: without a mount here, each container would leave an anonymous volume.
  state: "/app/.mycnet",
  config: "/etc/mycnet",
  ca: "/var/lib/mycnet-ca",
  join: "/var/lib/mycnet-join",
} as const;

/** The file that is applied over the project's configuration. A null deletes the project's value. */
export function overlayOf({ name, project }: ManifestRequest, component: Component): object {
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
