import assert from "node:assert/strict";
import { createHost } from "../../../core/mod.ts";
import { waitFor } from "../../../tests/harness/wait.ts";
import { brokenResponse } from "./broken_response.ts";
import { AdminServer } from "./server.ts";

Deno.test("a body's failure goes to the node's log, unless it is intended", async () => {
  const lines = [];
  const host = createHost({ log: (...line) => void lines.push(JSON.stringify(line)) });
  const failures = [brokenResponse(new Error("a download failed")), new Error("a page failed")];
  async function* body() {
    yield Uint8Array.of(1);
    await Promise.resolve();
    throw failures.shift();
  }
  const answer = () => Promise.resolve(new Response(ReadableStream.from(body())));
  await using server = new AdminServer(host, { host: "127.0.0.1", port: 0 }, answer, 0);
  while (failures.length > 0) {
    await assert.rejects(fetch(`http://127.0.0.1:${server.bound.port}`).then((it) => it.bytes()));
  }
  await waitFor("a log line", () => lines.length > 0);
  assert.match(lines.join(), /a page failed/);
  assert.doesNotMatch(lines.join(), /a download failed/);
});
