// Own process: it sets the proxy variables, which every HTTP client of a process reads.
import assert from "node:assert/strict";
import { createHost } from "../../../core/kernel/real_host.ts";
import { testAuthority } from "../../../tests/harness/test_ca.ts";
import { HttpClient } from "./client.ts";
import { proxyNote } from "./forward_proxy.ts";
import { fetchWithSystemRoots } from "./system_roots.ts";

const loopback = { hostname: "127.0.0.1", port: 0, onListen() {} };
const get = { method: "GET", timeoutMs: 60_000, signal: new AbortController().signal } as const;

function setVariables(values: Record<string, string>): void {
  for (const name of ["HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY"]) {
    Deno.env.delete(name);
    Deno.env.delete(name.toLowerCase());
  }
  for (const [name, value] of Object.entries(values)) Deno.env.set(name, value);
}

/** Starts a proxy that reaches no server, and makes it this process's. */
function startProxy() {
  const requests: string[] = [];
  const server = Deno.serve(loopback, ({ method }) => {
    requests.push(method);
    return new Response("<h1>Bad Gateway</h1>", { status: 502 });
  });
  const url = `http://user:secret@127.0.0.1:${server.addr.port}`;
  setVariables({ HTTP_PROXY: url, HTTPS_PROXY: url, NO_PROXY: ".svc" });
  return Object.assign(server, { requests });
}

Deno.test("requests for this machine bypass the proxy, with and without TLS", async () => {
  await using authority = await testAuthority(["api"]);
  const { stateDir } = authority;
  const read = (name: string) => Deno.readTextFile(`${stateDir}/nodes/api/${name}.pem`);
  const tls = { cert: await read("cert"), key: await read("key") };
  await using proxy = startProxy();
  await using first = Deno.serve(loopback, () => new Response("first"));
  await using second = Deno.serve(loopback, () => new Response("second"));
  await using secure = Deno.serve({ ...loopback, ...tls }, () => new Response("secure"));
  using client = await HttpClient.open(createHost(), { caCertPath: "ca.pem" }, stateDir);
  const urls = {
    first: `http://127.0.0.1:${first.addr.port}`,
    second: `http://localhost:${second.addr.port}`,
    secure: `https://127.0.0.1:${secure.addr.port}`,
  };
  for (const [name, url] of Object.entries(urls)) {
    assert.equal((await client.ask({ ...get, url })).body, name);
  }
  assert.equal(await (await fetchWithSystemRoots(urls.second, {})).text(), "second");
  await assert.rejects(
    fetchWithSystemRoots(urls.secure, {}),
    (error) => /UnknownIssuer/.test(Deno.inspect(error)),
  );
  assert.deepEqual(proxy.requests, []);
  assert.equal(Deno.env.get("NO_PROXY"), ".svc");
});

Deno.test("an error names the proxy that was used, without its password", async () => {
  await using proxy = startProxy();
  using client = await HttpClient.open(createHost(), {}, ".");
  for (const scheme of ["http", "https"]) {
    const url = `${scheme}://consul.invalid/v1`;
    const variable = `${scheme.toUpperCase()}_PROXY`;
    const message = new RegExp(
      `^(?!.*secret).*127.0.0.1:${proxy.addr.port} of ${variable}.*add consul.invalid to NO_PROXY`,
    );
    await assert.rejects(client.ask({ ...get, url }), { code: "unavailable", message });
    await assert.rejects(client.lines({ ...get, url }).next(), { code: "unavailable", message });
    await assert.rejects(fetchWithSystemRoots(url, {}), (it) => message.test(it.cause.message));
  }
});

Deno.test("no proxy is blamed for a host that NO_PROXY exempts", () => {
  const isBlamed = (host: string) => proxyNote(`https://${host}`) !== "";
  setVariables({ all_proxy: "proxy:3128", no_proxy: ".svc, example.com,10.0.0.0/8, fd00::1" });
  const exempt = ["a.svc", "example.com", "a.example.com", "10.1.2.3", "[fd00::1]", "[::1]"];
  assert.deepEqual(exempt.filter(isBlamed), []);
  assert.ok(["myexample.com", "11.1.2.3", "[fd00::2]"].every(isBlamed));
  setVariables({ HTTP_PROXY: "proxy:3128" });
  assert.ok(!isBlamed("example.com"));
});
