/** The admin routes that download and restore a backup. */
import { z } from "zod";
import { MycnetError, raceTimeout, type RestoreOptions } from "../../../core/mod.ts";
import { BackupWriter, readParts } from "../../shared/backup/file.ts";
import { tryDecodeAs } from "../../shared/encoding/decoding.ts";
import { uploadOf } from "../../shared/http/upload.ts";
import { eventResponse } from "../../shared/http/event_stream.ts";
import { problemOf } from "../../shared/http/problem.ts";
import { type AdminRouteInput, typedGroup, typedRoute } from "../../shared/http/router.ts";
import { diskOf } from "../../shared/storage/disk_reserve.ts";
import { restoreBackup, unpause } from "./restore.ts";
import { checkSelection } from "./restore_plan.ts";
import { type BackupDependencies, checkFullNode } from "./run.ts";
import { Spool } from "./spool.ts";
import { takeBackup } from "./take.ts";
import type { EventResponse } from "../../shared/http/route_types.ts";

/** The progress of a restore, or at last its result. */
type RestoreItem = { done: number; total: number } | {
  restored: Awaited<ReturnType<typeof restoreBackup>>;
};

const path = "/api/v1/backup";
/** The interval of a restore's progress events, in ms. */
const progressMs = 250;
/** A client that reads nothing for this long loses its backup, which frees the lock, in ms. */
const stalledMs = 5 * 60_000;

const restoreQuery = z.lazy(() =>
  z.strictObject({
    types: z.string().optional().describe("Session types, separated by commas."),
    key: z.string().optional(),
    lost: z.enum(["true", "false"]).optional(),
    lostNodes: z.string().optional().describe("The ids of lost nodes, separated by commas."),
    stores: z.enum(["true", "false"]).optional(),
    overwrite: z.enum(["true", "false"]).optional(),
    paused: z.enum(["true", "false"]).optional(),
    dryRun: z.enum(["true", "false"]).optional(),
  })
);

/** Returns the routes. */
export function backupRoutes(dependencies: BackupDependencies) {
  return typedGroup(path, [
    typedRoute("GET", path, {
      summary: "Downloads a backup of the cluster's data at one point in time.",
      scope: "operate",
      handler: (input) => download(dependencies, input),
    }),
    typedRoute("GET", `${path}/restore`, {
      summary: "Checks that this node and token may restore with these options, before an upload.",
      scope: "operate",
      query: restoreQuery,
      handler: ({ query }) => selectionOf(dependencies, query),
    }),
    typedRoute("POST", `${path}/restore`, {
      summary: "Restores the backup in the body, and streams its progress as server-sent events.",
      query: restoreQuery,
      handler: (input) => restore(dependencies, input),
    }),
    typedRoute("POST", `${path}/unpause`, {
      summary: "Lets timers and cron jobs run after a paused restore.",
      handler: ({ visitor }) => unpause(dependencies, { by: visitor.name }),
    }),
  ], { unboundedBodies: true });
}

async function download(
  dependencies: BackupDependencies,
  { request: { signal }, visitor }: AdminRouteInput,
): Promise<Response> {
  const { host } = dependencies;
  const writer = new BackupWriter(host);
  let total = 0;
  const onProgress = (_done: number, expected: number) => void (total = expected);
  const cancelled = new AbortController();
  const cancel = () => cancelled.abort(new MycnetError("cancelled", "the client has gone"));
  const headers = new Headers({ "content-type": "application/octet-stream" });
  const onOmitted = (types: readonly string[]) => headers.set("mycnet-omitted-types", types.join());
  const options = { signal: cancelled.signal, by: visitor.name, onProgress, onOmitted };
  const parts = takeBackup(dependencies, writer, options);
  signal.addEventListener("abort", cancel);
  const first = await parts.next().finally(() => signal.removeEventListener("abort", cancel));
  let stall: Disposable | undefined;
  const stop = async (): Promise<void> => {
    stall?.[Symbol.dispose]();
    cancel();
    await parts.return(undefined);
  };
  const send = (controller: ReadableStreamDefaultController, part: Uint8Array): void => {
    controller.enqueue(part);
    stall = host.after(stalledMs, () => (controller.error(new Error("stalled")), void stop()));
  };
  const body = new ReadableStream<Uint8Array>({
    start: (controller) => send(controller, first.value),
    async pull(controller) {
      stall?.[Symbol.dispose]();
      try {
        const { done, value } = await parts.next();
        if (done) controller.close();
        else send(controller, value);
      } catch (error) {
        if (cancelled.signal.aborted) return;
        // The command reads the reason. Other clients see the response break off.
        controller.enqueue(writer.failure(error));
        await host.sleep(1000, dependencies.signal).catch(() => {});
        if (!cancelled.signal.aborted) controller.error(error);
      }
    },
    cancel: stop,
  });
  const regions = await regionNames(dependencies);
  if (regions.length > 0) {
    headers.set("mycnet-omitted-regions", regions.map(encodeURIComponent).join());
  }
  headers.set("mycnet-sessions", `${total}`);
  return new Response(body, { headers });
}

/** Names the memory regions, up to what fits in a header. A failure must not fail the backup. */
async function regionNames({ engine, signal }: BackupDependencies): Promise<string[]> {
  const { entries } = await engine.read("memory", { signal }).catch(() => ({ entries: [] }));
  const region = z.object({ kind: z.literal("region"), name: z.string() });
  return entries.flatMap((it) => tryDecodeAs(region, it.value)?.name.toWellFormed() ?? []).slice(
    0,
    100,
  );
}

function selectionOf(
  dependencies: BackupDependencies,
  query: z.output<typeof restoreQuery>,
): Omit<RestoreOptions, "signal" | "onProgress"> {
  const { types, key, lost, lostNodes, stores, overwrite, paused, dryRun } = query;
  const flags = {
    lost: lost === "true",
    stores: stores === "true",
    overwrite: overwrite === "true",
    paused: paused === "true",
    dryRun: dryRun === "true",
  };
  const selection = { types: types?.split(","), key, lostNodes: lostNodes?.split(","), ...flags };
  checkFullNode(dependencies);
  checkSelection(selection);
  return selection;
}

async function restore(
  dependencies: BackupDependencies,
  { request, visitor, query }: AdminRouteInput<undefined, z.output<typeof restoreQuery>>,
): Promise<EventResponse<RestoreItem>> {
  const { host, identity } = dependencies;
  const cancelled = new AbortController();
  let progress = { done: 0, total: 0 };
  const options = {
    ...selectionOf(dependencies, query),
    by: visitor.name,
    signal: cancelled.signal,
    onProgress: (done: number, total: number) => void (progress = { done, total }),
  };
  const disk = identity.dir === undefined ? undefined : diskOf(dependencies.disks, identity.dir);
  const spool = await Spool.of(readParts(uploadOf(request, host), "the file"), identity.dir, disk);
  const result = restoreBackup(dependencies, () => spool.read(), options)
    .finally(() => spool[Symbol.asyncDispose]());
  result.catch(() => {}); // The client may have gone.
  await spool.filled;
  let isReported = false;
  return eventResponse<RestoreItem>(host, {
    async next() {
      if (isReported) return { done: true };
      const restored = await raceTimeout(host, progressMs, result, () => undefined);
      isReported = restored !== undefined;
      return { done: false, value: restored ? { restored } : progress };
    },
    problem: problemOf,
    finished: () => cancelled.abort(new MycnetError("cancelled", "the client has gone")),
  });
}
