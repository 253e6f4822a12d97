/** The configuration of `volume-join`. */
import { z } from "zod";
import { duration } from "../../../../core/mod.ts";

/** The parsed configuration. */
export interface VolumeConfig {
  readonly seeds: readonly string[];
  readonly privateDir: string;
  readonly sharedDir: string;
  readonly timeout: number;
  readonly forgetAfter: number;
}

const address = z.string().max(300)
  .regex(/^(\[[0-9a-fA-F:.]+\]|[^\s:/[\]]+):\d{1,5}$/, "must be host:port");

/** The schema. */
export const volumeConfig: z.ZodType<VolumeConfig> = z.strictObject({
  seeds: z.array(address).min(1).max(64).describe("The host:port of every sclerotium."),
  privateDir: z.string().min(1).default("/var/lib/mycnet-ca")
    .describe("A folder that all sclerotia share, and no other node. It holds the root CA's key."),
  sharedDir: z.string().min(1).default("/var/lib/mycnet-join").describe(
    "A folder that all nodes share, and only sclerotia write. It holds the CA certificate and " +
      "the secret with which workers join.",
  ),
  timeout: duration("2m", { minMs: 100, maxMs: 86_400_000 })
    .describe("How long a node without keys waits for the CA and a sclerotium before it fails."),
  forgetAfter: duration("10m", { minMs: 100 })
    .describe("How long a worker may be down before it is dropped from the member list."),
}).meta({ "x-remote": [] });
