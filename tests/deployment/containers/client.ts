/** A user of the application in app.ts, who calls it from Node and remembers what was acknowledged. */
import assert from "node:assert/strict";
import { setTimeout as delay } from "node:timers/promises";
import { fileURLToPath } from "node:url";
import type { Sandbox } from "../../harness/containers/sandbox.ts";
import type { Json } from "../../harness/kube_apiserver.ts";
import type { Child } from "../../harness/processes.ts";
import { waitFor } from "../../harness/wait.ts";
import type { LoadReport, Order, Tally } from "./client_program.ts";

const program = fileURLToPath(new URL("./client_program.ts", import.meta.url));
/** How often the gateways are looked up under load, in ms. */
const lookUpMs = 1000;
/** A cache waits for departed workers before it starts again. */
const healingMs = 240_000;
/** Enough keys to reach each of the cache's shards. */
const cacheKeys = 24;

/** The client. Use with `await using`. */
export class Client implements AsyncDisposable {
  readonly #process: Child;
  readonly #findGateways: () => Promise<readonly string[]>;
  readonly #tallies: Tally[] = [];

  /** @param findGateways returns the origins to call. */
  constructor(sandbox: Sandbox, findGateways: () => Promise<readonly string[]>) {
    this.#process = sandbox.spawn(["node", "--experimental-strip-types", "--no-warnings", program]);
    this.#findGateways = findGateways;
  }

  /** Calls a method, such as `counter/add?key=a`. @throws unless the call succeeds. */
  async call(method: string, input: unknown): Promise<Json> {
    await this.#lookUpGateways();
    return await this.#order({ do: "call", method, input });
  }

  /** Sends a GET to a port of a container. */
  get(ip: string, port: number, path: string): Promise<{ status: number; body: string }> {
    const host = ip.includes(":") ? `[${ip}]` : ip;
    return this.#order({ do: "get", url: `http://${host}:${port}${path}` });
  }

  /** What the node in a container says of itself, with its `health`. */
  async describe(ip: string): Promise<Json> {
    return JSON.parse((await this.get(ip, 9000, "/")).body);
  }

  /** Runs `change` under load. Asserts that no call fails, and that no write is lost. */
  async withoutFailure(change: () => Promise<unknown>): Promise<void> {
    assert.deepEqual((await this.underLoad(change)).failures, []);
  }

  /**
   * Runs `change` under load, which starts before it and goes on until calls succeed after it.
   * Asserts that the counters of this load and all earlier ones have every acknowledged write.
   */
  async underLoad(change: () => Promise<unknown>): Promise<LoadReport> {
    await this.#lookUpGateways();
    await this.#order({ do: "start" });
    const done = new AbortController();
    const following = this.#followGateways(done.signal);
    let report: LoadReport;
    try {
      await this.#untilEachCounterGrows();
      await change();
      await this.#untilEachCounterGrows();
    } finally {
      report = await this.#order({ do: "stop" });
      done.abort();
      await following;
    }
    console.log(`${report.failures.length} of ${report.calls} calls failed.`);
    this.#tallies.push(...report.tallies);
    await this.#checkCounters();
    return report;
  }

  /** Under load, waits until each of these workers has answered. */
  async untilAnswersFrom(workers: readonly string[]): Promise<void> {
    const read = async () => (await this.#look()).workers;
    const hasAll = (seen: string[]) => workers.every((it) => seen.includes(it));
    await waitFor(`answers from ${workers}`, read, hasAll, { intervalMs: 500 });
  }

  /** Waits until every shard of the cache takes a write. */
  async untilCacheWorks(): Promise<void> {
    await this.#lookUpGateways();
    for (let key = 0; key < cacheKeys; key++) {
      const write = () => this.#order({ do: "call", method: `cache/add?key=${key}`, input: 1 });
      await waitFor("the cache", write, Boolean, { timeoutMs: healingMs, intervalMs: 1000 });
    }
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await using process = this.#process;
    await process.stop();
  }

  async #checkCounters(): Promise<void> {
    for (const { key, acknowledged, unknown } of this.#tallies) {
      const count = await this.#order({ do: "call", method: `counter/add?key=${key}`, input: 0 });
      assert.ok(count >= acknowledged, `${acknowledged} writes were acknowledged, ${count} remain`);
      assert.ok(count <= acknowledged + unknown, `${count} writes of ${acknowledged + unknown}`);
    }
  }

  async #untilEachCounterGrows(): Promise<void> {
    const { tallies: before } = await this.#look();
    const haveGrown = ({ tallies }: LoadReport) =>
      tallies.every((it, at) => it.acknowledged > before[at].acknowledged + 2);
    await waitFor("writes to succeed", () => this.#look(), haveGrown, { intervalMs: 500 });
  }

  #look(): Promise<LoadReport> {
    return this.#order({ do: "look" });
  }

  async #followGateways(signal: AbortSignal): Promise<void> {
    while (!signal.aborted) {
      await delay(lookUpMs);
      // A container may vanish during the look-up. The last list stays in use then.
      await this.#lookUpGateways().catch(() => {});
    }
  }

  async #lookUpGateways(): Promise<void> {
    await this.#order({ do: "use", gateways: await this.#findGateways() });
  }

  async #order(order: Order): Promise<Json> {
    const event = crypto.randomUUID();
    await this.#process.type(JSON.stringify({ event, order }));
    const { result, error } = await this.#process.event<{ result?: Json; error?: string }>(event);
    if (error !== undefined) throw new Error(error);
    return result;
  }
}
