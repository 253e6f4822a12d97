import assert from "node:assert/strict";
import { createHost } from "../../../core/mod.ts";
import type { AdminClient } from "../../admin_client.ts";
import { uploadFile } from "./upload.ts";

Deno.test("a file that changes while it is compared with its destination is not sent", async () => {
  const path = await Deno.makeTempFile();
  await using cleanup = new AsyncDisposableStack();
  cleanup.defer(() => Deno.remove(path));
  await Deno.writeTextFile(path, "old");
  const routes: string[] = [];
  const call = async (route: string): Promise<unknown> => {
    routes.push(route);
    if (!route.endsWith("op=have")) return {};
    await Deno.writeTextFile(path, "longer");
    return { bytes: 0, inPlace: "old".length };
  };
  const copying = {
    client: { call } as unknown as AdminClient,
    host: createHost({}),
    progress: { bytes: 0, total: undefined, note() {} },
    retries: 0,
    signal: new AbortController().signal,
    skipEqual: true,
  };
  await assert.rejects(uploadFile(copying, path, { node: "a", path: "file" }), {
    code: "corrupted",
    message: /changed while it was being copied/,
  });
  assert.deepEqual(routes, ["GET /api/v1/files/:node?op=have"]);
});
