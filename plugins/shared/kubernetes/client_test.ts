import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { KubeClient } from "./client.ts";

Deno.test("a refused watch reports the status and Retry-After, whatever its body", async () => {
  await using authority = await testAuthority(["api"]);
  const { stateDir } = authority;
  const read = (name: string) => Deno.readTextFile(`${stateDir}/nodes/api/${name}.pem`);
  const tokenPath = `${stateDir}/token`;
  await Deno.writeTextFile(tokenPath, "token");
  // API Priority and Fairness sends the first. A proxy may send the others.
  const bodies = ["Too many requests, please try again later.\n", "", '{\n"kind": "Status"\n}'];
  const left = [...bodies];
  await using server = Deno.serve(
    {
      hostname: "127.0.0.1",
      port: 0,
      cert: await read("cert"),
      key: await read("key"),
      onListen() {},
    },
    () => new Response(left.shift(), { status: 429, headers: { "retry-after": "7" } }),
  );
  const url = `https://127.0.0.1:${server.addr.port}`;
  const config = { url, caPath: `${stateDir}/ca.pem`, tokenPath, namespace: "test" };
  using client = await KubeClient.open(createHost(), config, ".");
  for (const _ of bodies) {
    const watch = client.lines("/things?watch=true", new AbortController().signal);
    await assert.rejects(Array.fromAsync(watch), { status: 429, retryAfterMs: 7000 });
  }
});
