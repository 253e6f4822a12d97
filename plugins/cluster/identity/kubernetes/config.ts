/** The configuration of `kubernetes-join`. */
import type { NodeType } from "@mycnet/protocols/identity";
import { z } from "zod";
import { duration } from "../../../../core/mod.ts";
import { type ApiConfig, apiField, labelField } from "../../../shared/kubernetes/config.ts";

/** The parsed configuration. */
export interface JoinConfig {
  readonly service: string;
  readonly secret: string;
  readonly configMap: string;
  readonly audience: string;
  readonly tokenPath: string;
  readonly accounts: Readonly<Record<string, NodeType>>;
  readonly offlineRoot: boolean;
  readonly timeout: number;
  readonly interval: number;
  readonly api: ApiConfig;
}

const objectName = z.string().regex(
  /^[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?$/,
  'must be a Kubernetes name: at most 253 lower-case letters, digits, "-" and "."',
);

/** The schema. */
export const joinConfig: z.ZodType<JoinConfig> = z.strictObject({
  service: labelField("mycnet").default("mycnet")
    .describe("The headless Service that selects the sclerotia."),
  secret: objectName.default("mycnet-ca")
    .describe("The Secret that holds the root CA's key. It must exist, and is empty at first."),
  configMap: objectName.default("mycnet-ca")
    .describe("The ConfigMap that holds the CA certificate. It must exist, and is empty at first."),
  audience: z.string().min(1).max(200).default("mycnet:mycnet")
    .describe(
      "The audience of the token with which pods join. Use one of its own for each cluster.",
    ),
  tokenPath: z.string().min(1).default("/var/run/secrets/mycnet/token")
    .describe("Path of the projected service account token that has this audience."),
  accounts: z.record(objectName, z.enum(["sclerotia", "rhizomorph", "hyphae"]))
    .default({ "mycnet-sclerotia": "sclerotia", "mycnet-worker": "rhizomorph" })
    .describe("The service accounts whose pods may join, with the node type that each one gets."),
  offlineRoot: z.boolean().default(false)
    .describe(
      "Set to true if you keep the root CA's key out of the Secret. Health then ignores that.",
    ),
  timeout: duration("2m", { minMs: 100, maxMs: 86_400_000 })
    .describe("How long a pod without keys waits for the CA and a sclerotium before it fails."),
  interval: duration("10s", { minMs: 50, maxMs: 3_600_000 })
    .describe("How often a sclerotium looks for nodes whose pods are gone."),
  api: apiField,
}).meta({ "x-remote": [] });
