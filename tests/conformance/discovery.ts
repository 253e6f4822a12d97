/**
 * Runs the discovery suite beside a real server, and tests outages of that server:
 *
 *     discoveryServerTests({ name: "etcd", plugin: etcd, missing: etcdMissing(), start: EtcdServer.start });
 *
 * Where there is no such server the tests are left out, loudly, and count as failed
 * with MYCNET_REQUIRE_SERVERS=1.
 */
import assert from "node:assert/strict";
import { z } from "zod";
import { addressesOf, discoveryConformance } from "../../plugins/conformance/discovery.ts";
import type { DiscoveredNode, Discovery } from "../../core/contracts/discovery.ts";
import type { HealthSource } from "../../core/contracts/telemetry.ts";
import { type Host, sleepOn } from "../../core/kernel/host.ts";
import type { Plugin } from "../../core/kernel/plugin.ts";
import { createHost } from "../../core/kernel/real_host.ts";
import { createNode, defineService } from "../../mod.ts";
import { clusterTest } from "../harness/leaks.ts";
import { freePort } from "../harness/ports.ts";
import { type Child, startDeno } from "../harness/processes.ts";
import { testSettings } from "../harness/settings.ts";
import { overlay, type StartedPlugin, startPlugin } from "../harness/start_plugin.ts";
import { patienceMs, showLogOnTimeout, waitFor } from "../harness/wait.ts";

const greeter = defineService("greeter", {
  version: 1,
  methods: { hello: { input: z.string(), output: z.string(), idempotent: true } },
});

/** A real server that a test runs. */
export interface DiscoveryServer extends AsyncDisposable {
  /** The plugin's configuration for it, as a user writes it. */
  readonly config: Readonly<Record<string, unknown>>;
  /** The process, to be frozen, thawed and killed. */
  readonly child: Child;
  /** Has its list say these nodes and no others, by the server's own means. */
  enter(nodes: Readonly<Record<string, string>>): Promise<void>;
  /** Starts it anew after it was killed, where it was and with what it had on disk; or with nothing. */
  restart(options?: { readonly empty?: boolean }): Promise<void>;
}

/** A plugin under test. */
export interface DiscoveryCase {
  readonly name: string;
  readonly plugin: Plugin<Discovery>;
  /** Why there is no server; undefined if there is. */
  readonly missing: string | undefined;
  /** Left out without a failure where there is no server, whatever is required. */
  readonly optional?: boolean;
  readonly start: () => Promise<DiscoveryServer>;
  /** Nodes enter themselves. Default true. */
  readonly registers?: boolean;
}

/** How much faster timers run, so that nobody waits for what is made for servers that are away for minutes. */
const haste = 5;

/** The real host with hasty timers. */
export function hastyHost(times = haste): Partial<Host> {
  const { after } = hurried(createHost(), times);
  return { after, sleep: (ms, signal) => sleepOn({ after }, ms, signal) };
}
const hurried = (host: Host, times: number): Pick<Host, "after"> => ({
  after: (ms, run) => host.after(ms / times, run),
});

/** Declares a test that wants a server, which is left out loudly where there is none. */
export function serverTest(
  { name, missing, optional = false }: Pick<DiscoveryCase, "name" | "missing" | "optional">,
  behaviour: string,
  body: () => Promise<void>,
): void {
  if (missing === undefined) return clusterTest(`${name} ${behaviour}`, body);
  if (optional) return;
  const ignore = Deno.env.get("MYCNET_REQUIRE_SERVERS") !== "1";
  Deno.test({ name: `${name} ${behaviour}`, ignore, fn: () => assert.fail(missing) });
}

/** Says that tests are left out, and why. */
export function sayMissing(name: string, missing: string | undefined): void {
  if (missing !== undefined) console.error(`LEFT OUT: the tests beside ${name}: ${missing}`);
}

export { addressesOf };

/** Reads a source's lists until one has these addresses. */
export async function untilListed(source: Discovery, wanted: string): Promise<void> {
  const seen: string[] = [];
  const patience = new AbortController();
  const timer = setTimeout(() => patience.abort(), patienceMs);
  try {
    for await (const nodes of source.watch(patience.signal)) {
      seen.push(addressesOf(nodes));
      if (seen.at(-1) === wanted) return;
    }
  } finally {
    clearTimeout(timer);
  }
  assert.fail(`never "${wanted}", but ${JSON.stringify(seen)}`);
}

/** What a started plugin says of its health. */
export function healthOf({ contributions }: StartedPlugin<unknown>) {
  const reports = contributions.get("health.sources")!.map((it) => (it as HealthSource)());
  return reports.find((it) => it.status !== "healthy") ?? reports[0]!;
}

/** Waits until a plugin is healthy, or says why it is not. */
export async function untilHealth(
  started: StartedPlugin<unknown>,
  wanted: "healthy" | RegExp,
): Promise<void> {
  using _log = showLogOnTimeout("the plugin", () => started.lines);
  await waitFor(
    `the health ${wanted}`,
    () => healthOf(started),
    ({ status, reason = status }) => wanted === "healthy" ? status === wanted : wanted.test(reason),
    // A passing state, such as one failed attempt, can be short under a hasty host.
    { intervalMs: 10 },
  );
}

/** Declares the suite's tests. */
export function discoveryServerTests(subject: DiscoveryCase): void {
  sayMissing(subject.name, subject.missing);
  const test = (behaviour: string, body: () => Promise<void>) =>
    serverTest(subject, behaviour, body);
  const start = (
    { config }: DiscoveryServer,
    { id = "watcher", cluster = "test" }: { id?: string; cluster?: string } = {},
  ) =>
    startPlugin(subject.plugin, {
      config,
      needs: { settings: testSettings({ id, cluster }) },
      host: hastyHost(),
    });

  const { plugin } = subject;
  const hasty: typeof plugin = {
    ...plugin,
    setup: (scope) => plugin.setup({ ...scope, host: overlay(scope.host, hastyHost()) }),
  };
  discoveryConformance<DiscoveryServer>(hasty, {
    test: (name, run) => test(name.slice(plugin.name.length + 1), run),
    setup: subject.start,
    ...subject.registers === false && { setNodes: (nodes, server) => server.enter(nodes) },
  });

  test("lists who is there, and tells of every change, an address's too", async () => {
    await using server = await subject.start();
    await server.enter({ a: "127.0.0.2:7000", b: "127.0.0.3:7000" });
    await using found = await start(server);
    const { signal } = new AbortController();
    const both = "127.0.0.2:7000 127.0.0.3:7000";
    assert.equal(addressesOf(await found.value.discover(signal)), both);
    await server.enter({ a: "127.0.0.2:7000", b: "127.0.0.4:7000" });
    await untilListed(found.value, "127.0.0.2:7000 127.0.0.4:7000");
    await server.enter({ b: "127.0.0.4:7000" });
    await untilListed(found.value, "127.0.0.4:7000");
    await untilHealth(found, "healthy");
  });

  test("keeps its list while the server is away, says since when, and goes on after", async () => {
    await using server = await subject.start();
    await server.enter({ a: "127.0.0.2:7000" });
    await using found = await start(server);
    await untilListed(found.value, "127.0.0.2:7000");
    await server.child.kill();
    await untilHealth(found, /no response from .* since \d{4}-\d\d-\d\dT\d\d:\d\d:\d\dZ/);
    await untilListed(found.value, "127.0.0.2:7000");
    await server.restart();
    await server.enter({ a: "127.0.0.2:7000", c: "127.0.0.5:7000" });
    await untilListed(found.value, "127.0.0.2:7000 127.0.0.5:7000");
    await untilHealth(found, "healthy");
  });

  test("notices a server that has stopped answering without hanging up", async () => {
    await using server = await subject.start();
    await server.enter({ a: "127.0.0.2:7000" });
    await using found = await start(server);
    await untilListed(found.value, "127.0.0.2:7000");
    await server.child.freeze();
    await untilHealth(found, /no response from .* within \d+ ms/);
    server.child.thaw();
    await untilHealth(found, "healthy");
  });

  test("starts without its server, stops without it, and finds it later", async () => {
    await using server = await subject.start();
    await server.child.kill();
    await using found = await start(server);
    await (await start(server, { id: "brief" }))[Symbol.asyncDispose]();
    await untilHealth(found, /no response from/);
    await server.restart();
    await server.enter({ a: "127.0.0.2:7000" });
    await untilListed(found.value, "127.0.0.2:7000");
  });

  test("is all that two nodes need to call each other, which need nothing else then", async () => {
    await using server = await subject.start();
    const port = freePort();
    const config = subject.registers === false ? { ...server.config, port } : server.config;
    const node = (id: string, host: string) =>
      createNode({
        config: false,
        node: { id, cluster: "test", bindAddress: `${host}:${port}` },
        plugins: {
          tls: false,
          tcp: { insecure: true },
          identity: { insecure: true },
          admin: { listen: false },
          [subject.plugin.name]: config,
        },
        log: () => {},
      });
    // What nobody answers at stops nobody.
    const known = { ghost: `127.0.0.9:${port}` };
    await server.enter(
      subject.registers === false
        ? { ...known, a: `127.0.0.2:${port}`, b: `127.0.0.3:${port}` }
        : known,
    );
    await using a = await node("a", "127.0.0.2");
    await using _serving = a.serve(greeter, { hello: (name) => `Hello, ${name}` });
    await using b = await node("b", "127.0.0.3");
    const client = b.client(greeter);
    assert.equal(await client.hello("Ada", { timeout: patienceMs }), "Hello, Ada");
    await server.child.kill();
    assert.equal(await client.hello("Bo", { timeout: patienceMs }), "Hello, Bo");
  });

  if (subject.registers !== false) registrationTests(subject, test, start);
}

/** What plugins must do through which nodes make themselves known. */
function registrationTests(
  subject: DiscoveryCase,
  test: (behaviour: string, body: () => Promise<void>) => void,
  start: (
    server: DiscoveryServer,
    options?: { id?: string; cluster?: string },
  ) => Promise<StartedPlugin<Discovery>>,
): void {
  const me = (id: string, address: string): DiscoveredNode => ({
    id,
    addresses: [`tls://${address}`],
    metadata: { type: "sclerotia" },
  });

  test("makes a node known to its cluster until that takes it back", async () => {
    await using server = await subject.start();
    await using a = await start(server, { id: "a" });
    await using b = await start(server, { id: "b" });
    await using foreign = await start(server, { id: "c", cluster: "tes" });
    const other = await foreign.value.register(me("c", "127.0.0.9:7000"));
    const known = await a.value.register(me("a", "127.0.0.2:7000"));
    await untilListed(b.value, "127.0.0.2:7000");
    assert.deepEqual(await b.value.discover(new AbortController().signal), [
      me("a", "127.0.0.2:7000"),
    ]);
    await known[Symbol.asyncDispose]();
    await untilListed(b.value, "");
    await untilListed(foreign.value, "127.0.0.9:7000");
    await other[Symbol.asyncDispose]();
  });

  test("shows the latest of two nodes with one id, and the other one when that leaves", async () => {
    await using server = await subject.start();
    await using a = await start(server, { id: "a" });
    await using twin = await start(server, { id: "a" });
    await using first = await a.value.register(me("a", "127.0.0.2:7000"));
    await untilListed(a.value, "127.0.0.2:7000");
    const second = await twin.value.register(me("a", "127.0.0.3:7000"));
    await untilListed(a.value, "127.0.0.3:7000");
    await second[Symbol.asyncDispose]();
    await untilListed(a.value, "127.0.0.2:7000");
    void first;
  });

  test("makes a node known again to a server that forgot everything", async () => {
    await using server = await subject.start();
    await using a = await start(server, { id: "a" });
    await using b = await start(server, { id: "b" });
    await using _known = await a.value.register(me("a", "127.0.0.2:7000"));
    await untilListed(b.value, "127.0.0.2:7000");
    await server.child.kill();
    await server.restart({ empty: true });
    await server.enter({ c: "127.0.0.4:7000" });
    await untilListed(b.value, "127.0.0.2:7000 127.0.0.4:7000");
    await untilHealth(a, "healthy");
  });

  test("forgets a node that was killed, and not one that stood still when it goes on", async () => {
    await using server = await subject.start();
    await using watcher = await start(server);
    const program = new URL("./registrant.ts", import.meta.url).pathname;
    const told = JSON.stringify({ plugin: subject.plugin.name, config: server.config });
    await using child = startDeno(["run", "--allow-all", "--no-check", program, told]);
    await child.event("registered");
    await untilListed(watcher.value, "127.0.0.7:7000");
    await child.freeze();
    await untilListed(watcher.value, "");
    child.thaw();
    await untilListed(watcher.value, "127.0.0.7:7000");
    await child.kill();
    await untilListed(watcher.value, "");
  });
}
