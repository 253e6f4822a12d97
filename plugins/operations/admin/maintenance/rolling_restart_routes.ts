/**
 * The admin routes of a rolling restart. It runs on the node that is asked, and outlives
 * the request.
 */
import { nodeTypes } from "@mycnet/protocols/identity";
import { z } from "zod";
import { json } from "../../../shared/http/problem.ts";
import {
  codeOf,
  type Host,
  MycnetError,
  partsOf,
  type RollingRestartProgress,
  textOf,
} from "../../../../core/mod.ts";
import { ownChannel, RollingRestart } from "./rolling_restart.ts";
import { typedGroup, typedRoute } from "../../../shared/http/router.ts";

const path = "/api/v1/network/rolling-restart";
const duration = z.union([z.string().max(20), z.number()]).optional();
const body = z.lazy(() =>
  z.strictObject({
    only: z.array(z.string().max(63)).max(10_000).optional()
      .describe("The ids of the nodes to restart. Default: all nodes except hyphae."),
    type: z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"]).optional()
      .describe("Restart only nodes of this type."),
    retired: z.array(z.string().max(256)).max(10_000).optional()
      .describe("The services and session types that the deploy removes."),
    delay: duration.describe(
      "How long a node must stay healthy before the next one restarts. Default: 5s.",
    ),
    timeout: duration.describe(
      "How long to wait until a node can be spared, and then until it is back. Default: 2m.",
    ),
    wait: duration.describe(
      "How long each node may finish its running work before it drains. Default: 15m.",
    ),
    force: z.boolean().optional().describe("Also restart nodes that cannot be spared."),
  })
);

/** The response to GET. */
interface Status {
  readonly state: "idle" | "running" | "restarting_self" | "done" | "failed" | "cancelled";
  /** All nodes, in the order of their restarts. */
  readonly nodes?: readonly string[];
  /** The nodes that are not restarted, because they do not run `upkeep`. */
  readonly skipped?: readonly string[];
  readonly current?: RollingRestartProgress;
  readonly error?: { readonly code?: string; readonly message: string; readonly remedy?: unknown };
}

/** The routes. @param stopped aborts when the plugin stops, which cancels the restart. */
export function rollingRestartRoutes(
  node: string,
  current: Parameters<typeof ownChannel>[1],
  host: Host,
  stopped: AbortSignal,
) {
  const channel = ownChannel(node, current);
  let status: Status = { state: "idle" };
  let cancel = new AbortController();

  async function start(options: z.output<typeof body>): Promise<void> {
    const own = new AbortController();
    const signal = AbortSignal.any([own.signal, stopped]);
    const restart = new RollingRestart(channel, host, {
      ...options,
      signal,
      onProgress: (current) => void (status = { ...status, current }),
    });
    const nodes = await restart.prepare().catch((error) => {
      throw codeOf(error) === "usage" ? new MycnetError("invalid_argument", textOf(error)) : error;
    });
    cancel = own;
    status = { state: "running", nodes, ...restart.omissions };
    restart.run().then(({ restartsSelf }) => {
      status = { state: restartsSelf ? "restarting_self" : "done", nodes, ...restart.omissions };
    }, (cause) => {
      const error = { code: codeOf(cause), message: textOf(cause), ...partsOf(cause, "remedy") };
      host.log.warn("Rolling restart stopped", error);
      status = signal.aborted
        ? { ...status, state: "cancelled" }
        : { ...status, state: "failed", error };
    });
  }

  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Returns the state of the latest rolling restart started on this node.",
      handler: () => status,
    }),
    typedRoute("POST", path, {
      summary: "Starts a rolling restart.",
      body,
      handler: ({ body }) => start(body).then(() => json(status, 202)),
    }),
    typedRoute("DELETE", path, {
      summary: "Cancels the rolling restart.",
      handler() {
        cancel.abort(new MycnetError("cancelled", "cancelled"));
        return json(status, 202);
      },
    }),
  ]);
}
