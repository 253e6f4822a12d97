import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { freePort } from "../../../tests/harness/ports.ts";
import { KubeClient } from "./client.ts";

Deno.test("a request that fails behind HTTPS_PROXY names the proxy as the likely cause", async () => {
  await using authority = await testAuthority([]);
  const caPath = `${authority.stateDir}/ca.pem`;
  const tokenPath = `${authority.stateDir}/token`;
  await Deno.writeTextFile(tokenPath, "token");
  const config = { url: `https://127.0.0.1:${freePort()}`, caPath, tokenPath, namespace: "test" };
  const { signal } = new AbortController();
  const before = Deno.env.toObject();
  const env = { HTTPS_PROXY: `http://user:secret@127.0.0.1:${freePort()}`, NO_PROXY: ".svc" };
  try {
    for (const [name, value] of Object.entries(env)) Deno.env.set(name, value);
    using client = await KubeClient.open(createHost(), config, ".");
    const message = /^(?!.*secret).*HTTPS_PROXY is set.*add 127\.0\.0\.1 to NO_PROXY/;
    await assert.rejects(client.get("/api", signal), { code: "unavailable", message });
    await assert.rejects(client.lines("/api", signal).next(), { code: "unavailable", message });
    Deno.env.set("NO_PROXY", ".svc, 127.0.0.1");
    await assert.rejects(client.get("/api", signal), { message: /^(?!.*PROXY)/ });
  } finally {
    for (const name of Object.keys(env)) {
      if (name in before) Deno.env.set(name, before[name]);
      else Deno.env.delete(name);
    }
  }
});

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
