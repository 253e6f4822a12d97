/** The settings of the `admin` plugin. */
import { z } from "zod";
import {
  bindField,
  boundedInt,
  duration,
  isLoopback,
  parseHostPort,
  stringUpTo,
} from "../../../core/mod.ts";
import { isToken } from "../../shared/http/token_files.ts";

export const config = z.strictObject({
  bindAddress: bindField().default("127.0.0.1:7080")
    .describe("The address to listen on. Port 0 picks a free port."),
  insecure: z.boolean().default(false)
    .describe(
      "Allows a non-loopback address. The endpoint uses plain HTTP, so tokens can be intercepted.",
    ),
  allowedHosts: z.array(stringUpTo(253)).max(32).default([])
    .describe("Host names accepted in the Host header, in addition to localhost."),
  token: z.string()
    .refine(isToken, "must be 16 to 512 letters, digits and -._~+/=")
    .optional()
    .describe("The admin bearer token. Prefer tokenPath, which keeps it out of the configuration."),
  tokenPath: z.string().optional()
    .describe(
      "The file that contains the admin token. Default: admin.token in the node's state folder.",
    ),
  tokens: z.record(
    z.string().regex(
      /^(?!admin$)[\w-]{1,32}$/,
      "must be 1 to 32 letters, digits, _ or -, and must not be admin",
    ),
    z.strictObject({
      scope: z.enum(["read", "operate"]).default("read").describe(
        "The token's scope: `read` or `operate`.",
      ),
      tokenPath: z.string().describe(
        "The file that contains the token. It is created at startup if missing, and reloaded " +
          "every second.",
      ),
    }),
  ).default({}).describe(
    "Additional tokens, by name. The timeline shows the name with each action.",
  ),
  rate: z.strictObject({
    perSecond: z.number().positive().default(100).describe(
      "The sustained rate, in requests per second.",
    ),
    burst: boundedInt(1).default(500).describe("The maximum burst, in requests."),
  }).prefault({}).describe("The rate limit for each additional token and for browser sessions."),
  bodyTimeout: duration("10s", { minMs: 1 }).describe("The timeout for receiving a request body."),
  drainTimeout: duration("5s", { maxMs: 25_000 })
    .describe("How long to wait for in-flight requests when the endpoint stops."),
  listen: z.boolean().default(true)
    .describe("If false, opens no socket and serves only in-process requests."),
}).superRefine(({ bindAddress, insecure, listen }, context) => {
  if (!listen || insecure) return;
  const { host } = parseHostPort(bindAddress);
  if (isLoopback(host)) return;
  context.addIssue({
    code: "custom",
    path: ["bindAddress"],
    message: `${bindAddress} is not a loopback address, and the admin endpoint uses plain HTTP; ` +
      "set insecure to true, or listen on loopback behind a TLS proxy",
  });
});

export type AdminConfig = z.output<typeof config>;
