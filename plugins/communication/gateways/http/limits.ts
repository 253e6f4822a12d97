/** The settings that bound a gateway's calls. */
import { maxBodyBytes } from "../../../shared/http/body.ts";
import { boundedInt, duration } from "../../../../core/mod.ts";
import { defaultMaxStreams } from "./stream_quota.ts";

/** The fields of a gateway's configuration that bound its calls. */
export const limitsConfig = {
  maxCalls: boundedInt(1, 100_000).default(2048).describe(
    "Maximum concurrent calls; further ones fail as overloaded. One client may use at most " +
      "half, and may have that many response streams too.",
  ),
  maxStreams: boundedInt(1, 1_000_000).optional().describe(
    "Maximum open response streams; further ones fail as overloaded. Default: " +
      `${defaultMaxStreams}, or maxCalls if that is higher.`,
  ),
  maxBodyBytes: boundedInt(1, 16 * maxBodyBytes).default(maxBodyBytes)
    .describe("Maximum size of a call's input and of each uploaded item, in bytes."),
  drainTimeout: duration("5s")
    .describe("How long to wait for in-flight calls when the gateway stops."),
};
