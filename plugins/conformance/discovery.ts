/** The conformance suite of discovery plugins. */
import assert from "node:assert/strict";
import {
  type DiscoveredNode,
  type Discovery,
  discovery,
  type Plugin,
  raceTimeout,
} from "../../core/mod.ts";
import type { Sandbox } from "./sandbox.ts";
import {
  type ConformanceFixture,
  type ConformanceOptions,
  declareRules,
  type Rules,
} from "./suite.ts";

/** Options of {@linkcode discoveryConformance}. */
export interface DiscoveryConformanceOptions<F extends ConformanceFixture = ConformanceFixture>
  extends ConformanceOptions<F> {
  /**
   * For a read-only source: makes it list exactly these nodes, given as `host:port` by id. If the
   * list is part of the plugin's configuration, return those settings instead.
   */
  readonly setNodes?: (
    nodes: Readonly<Record<string, string>>,
    fixture: F,
  ) => object | void | Promise<object | void>;
}

type SetNodes = (nodes: Readonly<Record<string, string>>) => Promise<unknown>;

const [first, second, third] = ["127.0.0.2:7000", "127.0.0.3:7000", "127.0.0.4:7000"];
/** How long an aborted watch gets to end, in ms. */
const stopMs = 5000;

function nodeAt(id: string, address: string): DiscoveredNode {
  return { id, addresses: [`tls://${address}`], metadata: { type: "sclerotia" } };
}

/** Returns the addresses of a list, sorted and without their schemes. */
export function addressesOf(nodes: readonly DiscoveredNode[]): string {
  return nodes.flatMap((it) => it.addresses).map((it) => it.replace(/^\w+:\/\//, "")).sort().join(
    " ",
  );
}

/** Starts a watch. The result reads it until it yields exactly the given addresses. */
function watch(
  sandbox: Sandbox<Discovery>,
  source: Discovery,
): (...wanted: string[]) => Promise<void> {
  const lists = source.watch(sandbox.signal)[Symbol.asyncIterator]();
  let reading: Promise<unknown> = Promise.resolve();
  // Its I/O must not outlast a failed test, or Deno would blame the next one.
  const stop = () => raceTimeout(sandbox.host, stopMs, reading.then(() => {}, () => {}), () => {});
  void sandbox.own(() => Promise.resolve({ stop }));
  return async (...addresses) => {
    const wanted = addresses.join(" ");
    let last: string | undefined;
    while (last !== wanted) {
      const what = `watch yields [${wanted}]${last === undefined ? "" : `, not [${last}]`}`;
      const next = lists.next();
      reading = next;
      const { done, value } = await sandbox.wait(what, next);
      assert.ok(!done, "watch ended before its signal aborted");
      last = addressesOf(value);
    }
  };
}

/**
 * Returns a function that changes the source as nodes do: each through its own instance. A node
 * that moves stays registered throughout, or a watch that misses moves could pass by seeing it
 * leave and join.
 */
function byRegistering(sandbox: Sandbox<Discovery>): SetNodes {
  const sources = new Map<string, Discovery>();
  const registered = new Map<string, { address: string; registration: AsyncDisposable }>();
  return async (nodes) => {
    for (const [id, address] of Object.entries(nodes)) {
      const old = registered.get(id);
      if (old?.address === address) continue;
      if (!sources.has(id)) sources.set(id, (await sandbox.start(id)).value);
      const registration = await register(sandbox, sources.get(id)!, nodeAt(id, address));
      registered.set(id, { address, registration });
      await old?.registration[Symbol.asyncDispose]();
    }
    for (const [id, { registration }] of registered) {
      if (id in nodes) continue;
      registered.delete(id);
      await registration[Symbol.asyncDispose]();
    }
  };
}

/** Registers a node until the result is disposed of, or the test ends. */
async function register(
  sandbox: Sandbox<Discovery>,
  source: Discovery,
  node: DiscoveredNode,
): Promise<AsyncDisposable> {
  const { stop } = await sandbox.own(async () => {
    const once = new AsyncDisposableStack();
    once.use(await source.register(node));
    return { stop: () => once.disposeAsync() };
  });
  return { [Symbol.asyncDispose]: stop };
}

function listingRules<F extends ConformanceFixture>(
  setNodes: DiscoveryConformanceOptions<F>["setNodes"],
): Rules<Discovery, F> {
  const start = async (sandbox: Sandbox<Discovery>, fixture: F | undefined) => {
    const nodes = { a: first, b: second };
    const config = await setNodes?.(nodes, fixture!) ?? {};
    const { value, reconfigure } = await sandbox.start("watcher", { config });
    const change: SetNodes = setNodes === undefined
      ? byRegistering(sandbox)
      : async (nodes) => reconfigure(await setNodes(nodes, fixture!) ?? {});
    if (setNodes === undefined) await change(nodes);
    return { source: value, change };
  };
  return {
    async "has its instance id, and discovers the listed nodes"(sandbox, fixture) {
      const { source } = await start(sandbox, fixture);
      assert.equal(source.id, sandbox.plugin.name);
      await sandbox.until(
        "discover returns both nodes (a read-only source needs the option setNodes)",
        async () => addressesOf(await source.discover(sandbox.signal)) === `${first} ${second}`,
      );
    },

    async "starts each watch with the current list"(sandbox, fixture) {
      const { source } = await start(sandbox, fixture);
      await watch(sandbox, source)(first, second);
      await watch(sandbox, source)(first, second);
    },

    async "gives every watch the whole list when a node moves or leaves"(sandbox, fixture) {
      const { source, change } = await start(sandbox, fixture);
      const watches = [watch(sandbox, source), watch(sandbox, source)];
      const allYield = (...wanted: string[]) => Promise.all(watches.map((it) => it(...wanted)));
      await allYield(first, second);
      await Promise.all([allYield(first, third), change({ a: first, b: third })]);
      await change({ b: third }); // While no watch is being read.
      await allYield(third);
    },

    async "ends a watch when its signal aborts"(sandbox, fixture) {
      const { source } = await start(sandbox, fixture);
      const abort = new AbortController();
      const lists = source.watch(abort.signal)[Symbol.asyncIterator]();
      await sandbox.wait("watch yields a list", lists.next());
      const hasEnded = () => lists.next().then((it) => it.done === true, () => true);
      const ended = sandbox.until("the watch ends", hasEnded);
      await sandbox.host.barrier();
      abort.abort();
      await ended;
    },
  };
}

const registrationRules: Rules<Discovery> = {
  async "lists a node's id and addresses until its registration is disposed of"(sandbox) {
    const [a, b] = [await sandbox.start("a"), await sandbox.start("b")];
    const registration = await register(sandbox, a.value, nodeAt("a", first));
    const yields = watch(sandbox, b.value);
    await yields(first);
    const { metadata: _, ...expected } = nodeAt("a", first);
    assert.partialDeepStrictEqual(await b.value.discover(sandbox.signal), [expected]);
    await registration[Symbol.asyncDispose]();
    await yields();
  },

  async "keeps a node's new registration when its old one is disposed of"(sandbox) {
    const [a, b] = [await sandbox.start("a"), await sandbox.start("b")];
    const old = await register(sandbox, a.value, nodeAt("a", first));
    await watch(sandbox, b.value)(first);
    await register(sandbox, a.value, nodeAt("a", second));
    await old[Symbol.asyncDispose]();
    await register(sandbox, b.value, nodeAt("b", third));
    await watch(sandbox, b.value)(second, third);
  },

  async "lists only nodes of its own cluster"(sandbox) {
    // One name is a prefix of the other.
    const [a, b] = [await sandbox.start("a"), await sandbox.start("b", { cluster: "tes" })];
    await register(sandbox, a.value, nodeAt("a", first));
    await watch(sandbox, a.value)(first);
    await register(sandbox, b.value, nodeAt("b", second));
    await watch(sandbox, b.value)(second);
  },
};

/** Declares a test for each rule of the `Discovery` contract. */
export function discoveryConformance<F extends ConformanceFixture>(
  plugin: Plugin<Discovery>,
  options: DiscoveryConformanceOptions<F> = {},
): void {
  const { setNodes, ...common } = options;
  const rules = { ...listingRules(setNodes), ...setNodes ? {} : registrationRules };
  declareRules([discovery], plugin, common, rules);
}
