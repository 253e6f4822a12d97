/** Seed files in a bucket whose keys may not list it. */
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { providePlugin, s3Credentials, spores } from "../../../plugin.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { Machine } from "../../harness/machine.ts";
import { testAuthority } from "../../harness/test_ca.ts";
import { waitFor } from "../../harness/wait.ts";
import { exchange, probe } from "./probe.ts";

const keys = {
  use: providePlugin(
    "keys",
    s3Credentials,
    () => Promise.resolve({ accessKeyId: "id", secretAccessKey: "secret" }),
  ),
};
const reasonsOf = (node: Node) => node.health().reasons.join("\n");
const refusal = (status: number, code: string) =>
  new Response(`<Error><Code>${code}</Code></Error>`, { status });

/** A full node, a worker, and a store that answers 403 for a missing object. */
async function site(scheme: string) {
  await using stack = new AsyncDisposableStack();
  const bucket = {
    objects: new Map<string, string>(),
    unreadable: new Set<string>(),
    hasConditions: true,
    code: "AccessDenied",
  };
  const server = stack.use(Deno.serve(
    { hostname: "127.0.0.1", port: 0, onListen() {} },
    async (request) => {
      const name = new URL(request.url).pathname.slice("/acme/".length);
      const text = await request.text();
      if (request.method === "GET") {
        const isReadable = bucket.objects.has(name) && !bucket.unreadable.has(name);
        return isReadable ? new Response(bucket.objects.get(name)) : refusal(403, bucket.code);
      }
      if (request.headers.get("if-none-match") === "*") {
        if (!bucket.hasConditions) return refusal(501, "NotImplemented");
        if (bucket.objects.has(name)) return refusal(412, "PreconditionFailed");
      }
      bucket.objects.set(name, text);
      return new Response();
    },
  ));
  const endpoint = `http://127.0.0.1:${server.addr.port}`;
  const seed = scheme === "s3"
    ? { location: "s3://acme/seed.json", s3: { endpoint }, interval: 200 }
    : { location: `${endpoint}/acme/seed.json`, interval: 200 };
  const authority = stack.use(await testAuthority(["hub"]));
  await authority.issue([{ id: "worker", type: "rhizomorph" }]);
  const hub = stack.use(await Machine.create(authority, "hub"));
  const worker = stack.use(await Machine.create(authority, "worker"));
  return Object.assign(stack.move(), {
    bucket,
    startHub: () => hub.start([], 0, { plugins: { seed, keys, probe, raft: { bootstrap: true } } }),
    startWorker: () => worker.start([], 0, { plugins: { seed, keys, probe } }),
  });
}

for (const scheme of ["http", "s3"]) {
  clusterTest(`a bucket that answers 403 gets its first seed file, by ${scheme}`, async () => {
    await using it = await site(scheme);
    it.bucket.hasConditions = scheme === "s3";
    const worker = await it.startWorker();
    await waitFor("the report", () => /HTTP 403/.test(reasonsOf(worker)));
    const hub = await it.startHub();
    const { table } = hub.get(spores);
    await waitFor("the worker to find the hub", () => table.tier("seed").has("node/worker"));
    await waitFor("good health", () => !/seed/.test(reasonsOf(worker) + reasonsOf(hub)));
  });

  clusterTest(`a seed file that may not be read is not replaced, by ${scheme}`, async () => {
    await using it = await site(scheme);
    it.bucket.objects.set("seed.json", "of another cluster");
    it.bucket.unreadable.add("seed.json");
    const hub = await it.startHub();
    await waitFor("the report", () => /exists, but GET returned HTTP 403/.test(reasonsOf(hub)));
    assert.equal(it.bucket.objects.get("seed.json"), "of another cluster");
  });
}

clusterTest("wrong keys do not pass for a missing seed file", async () => {
  await using it = await site("s3");
  it.bucket.code = "SignatureDoesNotMatch";
  await assert.rejects(exchange(await it.startHub(), "seed"), /SignatureDoesNotMatch/);
  assert.equal(it.bucket.objects.size, 0);
});
