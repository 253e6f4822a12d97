/** One installation on Kubernetes: its checked options, and the names and labels of its objects. */
import { MycnetError } from "../../../core/mod.ts";
import {
  countOf,
  imageOf,
  type ManifestRequest,
  matching,
  type MemoryLimit,
  memoryOf,
} from "../target.ts";
import { type Mesh, meshOf } from "./mesh.ts";

/** The workloads. A canary is a worker with another image. */
export type Component = "sclerotia" | "worker" | "canary";

/**
 * Every manifest has all of them, if need be with no pods, because `kubectl apply` deletes nothing
 * that a later manifest leaves out.
 */
export const components: readonly Component[] = ["sclerotia", "worker", "canary"];

/** The ports that every pod listens on. */
export const ports = { links: 7000, gossip: 7946, probes: 7070 } as const;

/** The port of `--metrics`. */
export const metricsPort = 9464;

/** Everything that the objects are made from. */
export interface Installation extends Omit<ManifestRequest, "options"> {
  readonly namespace: string;
  readonly sclerotia: number;
  readonly canaryImage: string | undefined;
  readonly maxWorkers: number;
  readonly cpu: string;
  readonly memory: MemoryLimit;
  readonly storage: string;
  readonly storageClass: string | undefined;
  readonly mesh: Mesh | undefined;
  readonly metrics: boolean;
  readonly ipv6: boolean;
}

/** Checks the options. @throws `usage`, naming the option; `config_invalid` for a port in use. */
export function installationOf({ options, ...request }: ManifestRequest): Installation {
  const { workers, gateway } = request;
  const maxWorkers = countOf("max-workers", options["max-workers"] ?? `${Math.max(10, workers)}`);
  if (maxWorkers < workers) {
    throw new MycnetError("usage", `--max-workers ${maxWorkers} is below --workers ${workers}`);
  }
  if (workers === 0 && maxWorkers > 0 && options["max-workers"] !== undefined) {
    throw new MycnetError("usage", "--max-workers needs --workers 1 or more");
  }
  const used: number[] = [...Object.values(ports), ...options.metrics ? [metricsPort] : []];
  if (used.includes(gateway?.port ?? 0)) {
    const problem = `the pods use port ${gateway!.port} already; choose another, such as 8080`;
    throw new MycnetError("config_invalid", `plugins.public-gateway.bindAddress: ${problem}`);
  }
  const bytes = (option: string, text: string) =>
    matching(
      option,
      text,
      /^(?=.*[1-9])\d{1,9}(\.\d{1,3})?([KMGT]i|[kMGT])$/,
      "a size such as 512Mi",
    );
  const { "storage-class": storageClass, "canary-image": canaryImage } = options;
  return {
    ...request,
    namespace: matching(
      "namespace",
      options.namespace ?? "default",
      /^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$/,
      'at most 63 lower-case letters, digits and "-"',
    ),
    sclerotia: Number(
      matching("sclerotia", options.sclerotia ?? "3", /^([3-9]|[1-9]\d)$/, "3 to 99"),
    ),
    canaryImage: canaryImage === undefined ? undefined : imageOf("canary-image", canaryImage),
    maxWorkers,
    mesh: meshOf(options.mesh, [ports.links, ports.gossip]),
    metrics: options.metrics,
    ipv6: options.ipv6,
    cpu: matching(
      "cpu",
      options.cpu ?? "250m",
      /^(?=.*[1-9])\d{1,6}(m|\.\d{1,3})?$/,
      "a number of cores such as 2 or 500m",
    ),
    memory: memoryOf(options.memory),
    storage: bytes("storage", options.storage ?? "1Gi"),
    storageClass: storageClass === undefined ? undefined : matching(
      "storage-class",
      storageClass,
      /^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$/,
      "the name of a StorageClass",
    ),
  };
}

/** The name of a workload, and of its service account, Role and disruption budget. */
export function nameOf({ name }: Installation, component: Component): string {
  return `${name}-${component}`;
}

/** The headless Service that lists a workload's pods. */
export function serviceOf(it: Installation, component: Component): string {
  return component === "sclerotia" ? it.name : nameOf(it, component);
}

/** The name of the Secret and of the ConfigMap in which the first start stores the CA. */
export function caNameOf({ name }: Installation): string {
  return `${name}-ca`;
}

/** The labels of a workload's objects, or of all objects. They are also selectors, so immutable. */
export function labelsOf({ name }: Installation, component?: Component): Record<string, string> {
  return {
    "app.kubernetes.io/name": "mycnet",
    "app.kubernetes.io/instance": name,
    ...component !== undefined && { "app.kubernetes.io/component": component },
  };
}

/** The metadata of an object in the installation's namespace. */
export function metadataOf(it: Installation, name: string, component?: Component): object {
  return { name, namespace: it.namespace, labels: labelsOf(it, component) };
}
