/** The admin routes of a full node's Raft state. */
import type { Host } from "../../../../core/mod.ts";
import { z } from "zod";
import { json } from "../../../shared/http/problem.ts";
import { RecordCipher } from "../../../shared/storage/record_cipher.ts";
import { packParts, unpackParts } from "./backup.ts";
import { RaftSupervisor } from "./supervisor.ts";
import { uploadOf } from "../../../shared/http/upload.ts";
import { type RawQueryInput, typedGroup, typedRoute } from "../../../shared/http/router.ts";

const waitQuery = z.lazy(() =>
  z.object({
    wait: z.string().optional().describe("If present, waits for the former group to step down."),
  })
);

/**
 * Creates the routes for backup, bootstrap and recovery from a permanent loss of quorum. After a
 * restore or a recovery this node is the only voter. With `?wait`, both respond once the former
 * group has stepped down.
 */
export function stateRoutes(host: Host, supervisor: RaftSupervisor, cipher: RecordCipher) {
  const path = "/api/v1/coordination/state";
  const settled = async (wait: string | undefined) =>
    wait === undefined ? {} : { formerMembers: await supervisor.formerMembers() };
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Downloads a backup of the Raft state.",
      scope: "operate",
      handler: async () =>
        new Response(ReadableStream.from(packParts(await supervisor.backup(), cipher)), {
          headers: { "content-type": "application/octet-stream" },
        }),
    }),
    typedRoute("POST", path, {
      summary: "Restores the Raft state from a backup.",
      documented: { query: waitQuery },
      async handler({ request, query: { wait } }: RawQueryInput<"wait">) {
        const backup = await unpackParts(uploadOf(request, host), cipher);
        await supervisor.recover(backup);
        const { group: history, revision } = backup;
        return json({ history, revision, ...await settled(wait) }, 202);
      },
    }),
    typedRoute("POST", `${path}/recover`, {
      summary: "Recovers the Raft group after a permanent loss of quorum.",
      documented: { query: waitQuery },
      async handler({ query: { wait } }: RawQueryInput<"wait">) {
        await supervisor.recover();
        return json(await settled(wait), 202);
      },
    }),
    typedRoute("POST", `${path}/bootstrap`, {
      summary: "Bootstraps the cluster's Raft group.",
      handler: () => supervisor.bootstrap().then(() => json({}, 202)),
    }),
  ], { unboundedBodies: true });
}
