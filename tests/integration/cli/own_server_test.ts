/** `mycnet node` with an application whose own HTTP server has connections that never end. */
import assert from "node:assert/strict";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import { exitCodes } from "../../../cli/mod.ts";
import type { App } from "../../../cli/runtime.ts";
import { fakeHost } from "../../doubles/kernel.ts";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { freePort } from "../../harness/ports.ts";
import { startMycnet } from "../../harness/processes.ts";
import { TestCluster } from "../../harness/cluster.ts";
import { waitFor } from "../../harness/wait.ts";

/** Runs `mycnet node` with a manual clock, until the application has started. */
async function running(app: App) {
  const [io, host] = [new FakeIo(), fakeHost()];
  let code: number | undefined;
  void cli(["node"], io, Object.assign(new FakeRuntime(), { app, host })).then((it) =>
    code = it.code
  );
  await waitFor("the node to start", () => io.stdout.text.includes("Ctrl-C"));
  return {
    io,
    host,
    code: () => code,
    /** Sends SIGTERM, and lets virtual time pass until `done`. */
    async stopUntil(what: string, done: () => boolean) {
      io.signal("SIGTERM");
      await waitFor(what, async () => done() || void await host.advance(100), Boolean, {
        intervalMs: 1,
      });
    },
  };
}

/** Answers with a WebSocket, an idle stream, a stream that outruns its reader, or never. */
function neverEnding(request: Request): Response | Promise<Response> {
  const { pathname } = new URL(request.url);
  if (pathname === "/socket") return Deno.upgradeWebSocket(request).response;
  if (pathname === "/never") {
    return new Promise((end) => request.signal.onabort = () => end(new Response()));
  }
  const send = (it: ReadableStreamDefaultController) => it.enqueue(new Uint8Array(65_536));
  return new Response(new ReadableStream(pathname === "/idle" ? { start: send } : { pull: send }));
}

const upgrade = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n" +
  "sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n";

/** Sends a request, and reads nothing. */
async function request(port: number, path: string): Promise<Deno.Conn> {
  const connection = await Deno.connect({ hostname: "127.0.0.1", port });
  const head = `GET ${path} HTTP/1.1\r\nhost: localhost\r\n${
    path === "/socket" ? upgrade : ""
  }\r\n`;
  await connection.write(new TextEncoder().encode(head));
  return connection;
}

for (const isInStack of [false, true]) {
  Deno.test(`open connections do not block the exit (in a stack: ${isInStack})`, async () => {
    const { serve } = Deno;
    let [port, requests, isClosed] = [0, 0, false];
    let finished: Promise<void> | undefined;
    const it = await running(() => {
      const onListen = (address: Deno.NetAddr) => port = address.port;
      const options = { hostname: "127.0.0.1", port: 0, onListen };
      const server = Deno.serve(options, (it) => (requests++, neverEnding(it)));
      ({ finished } = server);
      if (!isInStack) return server;
      const stack = new AsyncDisposableStack();
      stack.defer(() => void (isClosed = true)); // A database, closed after the server.
      stack.use(server);
      return stack;
    });
    {
      using connections = new DisposableStack();
      for (const path of ["/idle", "/flood", "/socket", "/never"]) {
        connections.use(await request(port, path));
      }
      await waitFor("the requests to arrive", () => requests === 4);
      await it.stopUntil("the exit", () => it.code() !== undefined);
    }
    assert.deepEqual([it.code(), isClosed], [exitCodes.ok, isInStack]);
    assert.match(it.io.stderr.text, /still has open connections/);
    assert.equal(Deno.serve, serve);
    await finished;
  });
}

Deno.test("a stream of a returned node:http server does not block the exit", async () => {
  const server = createServer((_, response) => response.write("open"));
  const it = await running(() =>
    new Promise((resolve) => server.listen(0, "127.0.0.1", () => resolve(server)))
  );
  using connection = await request((server.address() as AddressInfo).port, "/");
  await connection.read(new Uint8Array(1));
  await it.stopUntil("the exit", () => it.code() !== undefined);
  assert.equal(it.code(), exitCodes.ok);
});

Deno.test("another slow resource is awaited with a note, until a second signal", async () => {
  const it = await running(() => ({ [Symbol.asyncDispose]: () => new Promise<void>(() => {}) }));
  await it.stopUntil("a note", () => it.io.stderr.text.includes("Still waiting"));
  await it.host.advance(60_000);
  assert.equal(it.code(), undefined);
  it.io.signal("SIGTERM");
  assert.equal(await waitFor("the exit", it.code), exitCodes.interrupted);
});

Deno.test("open requests of every kind of server can use a stopping node", async () => {
  await using cluster = await TestCluster.create([{ id: "a", type: "sclerotia" }]);
  const plugins = { greeter: undefined, services: { drainTimeout: "25s" } };
  await cluster.declare("a", ["a"], { plugins });
  const ports = [freePort(), freePort(), freePort()];
  const app = `${import.meta.dirname}/own_servers_app.ts`;
  await using child = startMycnet(["node", app, "--json", "--config", cluster.configPath("a")], {
    env: { PORTS: ports.join() },
  });
  await child.event("started");
  const answers = ports.map((it) => fetch(`http://127.0.0.1:${it}`).then((it) => it.text()));
  for (const port of ports) await child.event(`request ${port}`);
  child.signal("SIGTERM");
  assert.deepEqual(await Promise.all(answers), ["pong", "pong", "pong"]);
  assert.ok((await child.ended()).success);
});
