/** Options, types and validation shared by the targets of `mycnet manifest`. */
import { minMemoryLimitBytes, MycnetError, parseByteSize } from "../../core/mod.ts";
import type { OptionValues } from "../command.ts";
import type { Gateway } from "./gateway.ts";

/** The options of `mycnet manifest`. */
export const manifestOptions = {
  image: {
    type: "string",
    value: "IMAGE",
    description: "The image of your application. Required.",
  },
  name: {
    type: "string",
    value: "NAME",
    description: "The cluster's id, and the prefix of all names. Default: mycnet.",
  },
  namespace: {
    type: "string",
    short: "n",
    value: "NAME",
    description: "The Kubernetes namespace, which must exist. Default: default.",
  },
  "canary-image": {
    type: "string",
    value: "IMAGE",
    description: "Also run one worker with this image and the node metadata track=canary.",
  },
  sclerotia: {
    type: "string",
    value: "N",
    description: "The number of sclerotia (full nodes) on Kubernetes, 3 or more. Default: 3.",
  },
  workers: {
    type: "string",
    value: "N",
    description: "The minimum number of rhizomorphs (worker nodes); 0 for none. Default: 2.",
  },
  "max-workers": {
    type: "string",
    value: "N",
    description: "The autoscaler's maximum. Default: 10, or --workers if higher.",
  },
  cpu: { type: "string", value: "CORES", description: "Each pod's CPU request. Default: 250m." },
  memory: {
    type: "string",
    value: "BYTES",
    description: "Each node's memory limit, and a pod's request. Default: 512Mi.",
  },
  storage: {
    type: "string",
    value: "BYTES",
    description: "The size of the volume of each sclerotia (full node). Default: 1Gi.",
  },
  "storage-class": {
    type: "string",
    value: "NAME",
    description: "The StorageClass of those volumes. Default: the cluster's default.",
  },
  mesh: {
    type: "string",
    value: "NAME",
    description: "Add the settings for a service mesh on Kubernetes: istio or linkerd.",
  },
  metrics: {
    type: "boolean",
    description: "Serve /metrics on port 9464 of each pod, with annotations for Prometheus.",
  },
  ipv6: { type: "boolean", description: "Make the pods listen on IPv6 as well as IPv4." },
  config: {
    type: "string",
    short: "c",
    value: "FILE",
    description: "The project's configuration. Default: the nearest deno.json with a mycnet key.",
  },
} as const;

/** The input of a target. */
export interface ManifestRequest {
  readonly image: string;
  readonly name: string;
  readonly workers: number;
  /** The project's public gateway, if it has one that other machines can reach. */
  readonly gateway: Gateway | undefined;
  /** The project's `mycnet` key, unchecked. */
  readonly project: unknown;
  /** For the options that only some targets have. */
  readonly options: OptionValues<typeof manifestOptions>;
}

/** The output of a target. */
export interface Manifest {
  /** The YAML documents. */
  readonly documents: readonly object[];
  /** The same as one value, for `--json`. */
  readonly json: object;
}

/** A deployment system. @throws `usage`, naming the option. */
export type Target = (request: ManifestRequest) => Manifest;

/** Returns an option's value if it matches. @throws `usage` with the rule. */
export function matching(option: string, text: string, pattern: RegExp, rule: string): string {
  if (pattern.test(text)) return text;
  throw new MycnetError("usage", `--${option} ${JSON.stringify(text)}: must be ${rule}`);
}

/** Reads an option that names an image. @throws `usage`. */
export function imageOf(option: string, text: string): string {
  return matching(option, text, /^\w[\w.:/@-]{0,511}$/, "an image such as shop:1.0");
}

/** Reads an option that counts nodes. @throws `usage`. */
export function countOf(option: string, text: string): number {
  return Number(matching(option, text, /^\d{1,3}$/, "a whole number from 0 to 999"));
}

/** A node's memory limit. */
export interface MemoryLimit {
  /** As it was written, such as `512Mi`. */
  readonly text: string;
  readonly bytes: number;
}

/** Reads `--memory`. @throws `usage`. */
export function memoryOf(text = "512Mi"): MemoryLimit {
  const bytes = parseByteSize(text) ?? 0;
  if (bytes >= minMemoryLimitBytes) return { text, bytes };
  const rule = "a size such as 512Mi, and at least 192Mi";
  throw new MycnetError("usage", `--memory ${JSON.stringify(text)}: must be ${rule}`);
}
