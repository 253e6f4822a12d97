// Each suite catches faults that are planted in its template, and names the broken rule.
import assert from "node:assert/strict";
import { Buffer } from "node:buffer";
import balancer from "../../cli/new/templates/balancer.ts";
import sporeExchange from "../../cli/new/templates/spore_exchange.ts";
import * as suites from "../../testing.ts";
import { rootPath } from "../harness/processes.ts";

Deno.test("a suite refuses a plugin of another kind, and unknown options", () => {
  assert.throws(() => suites.transportConformance(balancer), /provides "transport"/);
  assert.throws(() => suites.balancerConformance(balancer, { confg: {} }), /config/);
});

/** A fault is a replacement in the template's source, or overrides for each of its connections. */
function plant(kind: string, suite, config: object, faults: Record<string, unknown>) {
  for (const [rule, fault] of Object.entries(faults)) {
    // A check that times out is abandoned, so a broken plugin's I/O may still be in flight.
    const title = `the ${kind} suite catches a plugin that breaks "${rule}"`;
    Deno.test(title, { sanitizeOps: false, sanitizeResources: false }, async () => {
      const plugin = Array.isArray(fault) ? await edited(kind, ...fault) : await wrapped(fault);
      const tests = [];
      // A fault that shows by a timeout names the condition, so that a slow start cannot pass for it.
      const [name, evidence] = rule.split(": ");
      for (let timeoutMs = 500;; timeoutMs *= 4) {
        suite(plugin, {
          config,
          timeoutMs,
          test: (it, run) => it.includes(name) && tests.push(run),
        });
        const { message } = await tests.pop()().then(() => assert.fail("it passed"), (it) => it);
        const [, broken, reason] = /^"example" breaks the rule "(.*?)": (.*)/s.exec(message)!;
        assert.ok(broken.includes(name), message);
        if (reason.includes(evidence)) return;
        assert.ok(reason.startsWith("timed out") && timeoutMs < 30_000, message);
      }
    });
  }
}

async function edited(kind: string, before: string, after: string) {
  const source = Deno.readTextFileSync(`${rootPath}cli/new/templates/${kind}.ts`);
  assert.ok(source.includes(before), before);
  const text = source.replace(before, after)
    .replace("@mycnet/runtime/plugin", import.meta.resolve("../../plugin.ts"));
  return (await import(`data:application/typescript,${encodeURIComponent(text)}`)).default;
}

async function wrapped(overridesOf) {
  const { default: plugin } = await import("../../cli/new/templates/transport.ts");
  const wrap = (it) => {
    const names = ["open", "write", "destroy"];
    return Object.assign(
      it,
      overridesOf(Object.fromEntries(names.map((name) => [name, it[name].bind(it)]))),
    );
  };
  return {
    ...plugin,
    async setup(scope) {
      const real = await plugin.setup(scope);
      const dial = (...args) => real.dial(...args).then(wrap);
      return { ...real, dial, accept: (handler) => real.accept((it) => handler(wrap(it))) };
    },
  };
}

plant("transport", suites.transportConformance, {}, {
  "reader is paused: while nothing was read": ["socket.pause()", "{}"],
  "in order: byte 1 is": ({ write }) => ({
    write: (bytes, written) => write(bytes.map((it) => bytes.length === 2 ? it + 1 : it), written),
  }),
  "plain Uint8Array: Buffer": ({ open }) => ({
    open: (it) => open({ ...it, data: (bytes) => it.data(Buffer.from(bytes)) }),
  }),
  "keeps concurrent: no bytes": ({ open }) => ({
    open: (it) => (open(it), queueMicrotask(() => it.data(new Uint8Array()))),
  }),
  "flushes on close: 3145728": ({ destroy }) => ({ close: destroy }),
  "closes once: more than once": ({ open }) => ({
    open: (it) => open({ ...it, closed: () => (it.closed(), it.closed()) }),
  }),
  "as verified: deep-equal": () => ({
    authentication: { kind: "verified", principal: { id: "a" } },
  }),
});

const inFolder = { folder: "shared", intervalMs: 20 };

plant("discovery", suites.discoveryConformance, inFolder, {
  "moves or leaves: 127.0.0.4": ["text !== last", 'last === ""'],
  "its own cluster: not [127.0.0.2:7000 127.0.0.3": [", settings.cluster)", ")"],
  "until its registration is disposed of: yields []": [
    "await renewing;\n            await Deno.remove(path).catch(() => {});",
    "await renewing;",
  ],
  "discovers the listed nodes: deep": ["      id,\n", '      id: "deep",\n'],
});

plant("balancer", suites.balancerConformance, {}, {
  "returns the index: select returned": ["return best", "return best + 1"],
  "spreads the calls: 1 of 2": ["return best", "return 0"],
  "does not change: read only": ["return best", "candidates.reverse(); return best"],
  "finite cost: Infinity": ["{ inFlight, weight }", "{ inFlight, latencyMs: weight }"],
});

Deno.test("the rules for replacing the gossip apply only on request", () => {
  const rules = [];
  suites.sporeExchangeConformance(sporeExchange, { test: (name) => rules.push(name) });
  assert.equal(rules.length, 5);
  assert.doesNotMatch(rules.join(), /every kind|bound spores/);
});

const replacingSuite = (plugin, options) =>
  suites.sporeExchangeConformance(plugin, { ...options, replacesGossip: true });

plant("spore_exchange", replacingSuite, inFolder, {
  "carries the spores: reach the other": ["lines.sort()", "lines.slice(0, 0)"],
  "every kind: a node's entry": [
    "tier(tier).values()",
    'tier(tier).values().filter((it) => it.spore.kind === "store")',
  ],
  "every kind: pass ages": ["folder, ages)", "folder)"],
  "keeps the bound spores: still runs": ["await Deno.utime(path, now, now);", ""],
  "in the background: without a call": [", sessionIntervalMs: config.intervalMs", ""],
  "nothing has changed: refuses nothing": ["return 0", "return 1"],
  "forged spore: a session refuses": ["...outcome,", "...outcome, refused: [],"],
});

plant("memory_exchange", suites.memoryExchangeConformance, {}, {
  "only then resolves: before it was applied": [
    "await this.#send({ apply });",
    "this.#send({ apply }).catch(() => {});",
  ],
  "one event loop turn: only some pages": [
    "parts.push(part);",
    "parts.push(part); target.bytes.set(part, pages[0] * pageBytes);",
  ],
  "another node: Missing expected rejection": ["${caller.id}", "a"],
  "channel is closed: lost is called": ["target.lost(reason)", "0"],
});
